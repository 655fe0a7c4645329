"""What the gateway's calls for sync clients refuse, and the login of a device."""

import hashlib
import struct

import msgspec
import pytest
import trio
from msgspec.structs import replace

from dfs.client import Client
from dfs.config import MasterLimits
from dfs.gateway.accounts.tokens import digest_of
from dfs.gateway.web.saving import Destination
from dfs.gateway.web.sync import batches, stamps
from dfs.messages.common import ROOT
from dfs.messages.feed import GetChanges
from dfs.messages.operations import SetAttributes, SetQuota, SetXattr
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import (
    Batch,
    File,
    MakeFolder,
    Move,
    Ranges,
    Remove,
    Save,
    Stamp,
)
from dfs.rules.namespace import acls
from tests.drive.calls import post, stamp
from tests.gateway.web.site import ANN, BOB, EVE, Site, User, on_site
from tests.simulation.taps import Taps
from tests.support import web_shares
from tests.support.web_files import id_at
from tests.support.web_login import Browser, logged_in, with_passwords


async def errors(user: User, top: int, *changes) -> list[str]:
    answer = await post(user, "batch", Batch(top, stamp(), list(changes)))
    return [one.error for one in msgspec.msgpack.decode(answer.data, type=list[messages.Result])]


def save(folder: int, name: bytes, replaces=None, sum=b"") -> Save:
    return Save(folder, name, replaces, sum or hashlib.sha256(b"x").digest(), 0, False, None, b"x")


def test_every_change_is_conditional_and_stays_below_the_top(tmp_path) -> None:
    async def work(site: Site) -> None:
        top, outside = [int(await site.folder(ANN, f"/ann/{name}")) for name in "ab"]
        full = int(await site.folder(ANN, "/ann/a/full"))
        id = int(await site.put(ANN, "/ann/a/full/f", b"old"))
        assert await errors(
            await site.user(ANN),
            top,
            save(full, b"f"),
            save(full, b"f", (id, 99)),
            save(top, b"g", sum=b"another"),
            save(top, b"../g"),
            save(outside, b"g"),
            Remove(full, b"f", (id, 99)),
            Remove(top, b"full", (full, 0)),
            Move(full, b"f", id + 1, top, b"g"),
            Move(full, b"f", id, top, b"full"),
            Move(full, b"f", id, outside, b"f"),
            MakeFolder(top, b".dfs-s3-x"),
        ) == [
            *("changed", "changed", "hash", "invalid", "not_found", "changed", "exists"),
            *("changed", "exists", "not_found", "invalid"),
        ]
        assert (await (await site.user(ANN)).ask("GET", "content/ann/a/full/f")).data == b"old"

    on_site(tmp_path, work)


def test_a_new_file_that_takes_one_operation_is_like_any_other(tmp_path) -> None:
    async def saved(site: Site, top: int, name: bytes):
        batch = Batch(top, stamp(), [replace(save(top, name), mtime_ns=5)])
        answer = await post(await site.user(ANN), "batch", batch)
        (result,) = msgspec.msgpack.decode(answer.data, type=list[messages.Result])
        found = await site.mount.lookup(top, name)
        assert (result.node.id, result.node.version) == (found.inode, found.data_version)
        assert (result.node.size_bytes, result.node.mtime_ns) == (1, 5)
        return replace(found, inode=0, atime_ns=0, ctime_ns=0, btime_ns=0)

    async def work(site: Site) -> None:
        top = int(await site.folder(ANN, "/ann/team", 0o2770))
        entries = (acls.OWNER, 7, 0), (acls.USER, 5, EVE.uid), (acls.GROUP_OWNER, 5, 0)
        entries += (acls.MASK, 7, 0), (acls.OTHERS, 0, 0)
        acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *one) for one in entries)
        await site.mount.perform(SetXattr(top, acls.DEFAULT, acl, 0, ROOT))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(batches, "_is_new_and_plain", lambda _: False)
            in_steps = await saved(site, top, b"a")
        with pytest.MonkeyPatch.context() as patch:
            patch.delattr(Destination, "begin_replacing")
            assert await saved(site, top, b"b") == in_steps

    on_site(tmp_path, work)


@pytest.mark.three_masters
@pytest.mark.parametrize("limit", ["files", "bytes", "masters"])
def test_a_small_file_beyond_a_limit_is_refused_and_leaves_nothing(tmp_path, limit) -> None:
    async def work(site: Site) -> None:
        cluster, user = site.scene.cluster, await site.user(ANN)
        top, data = int(await site.folder(ANN, "/ann/a")), b"x" * 10_000
        if limit != "masters":
            most = (2, 0) if limit == "files" else (0, 15_000)
            await site.mount.perform(SetQuota(top, *most, 0, ROOT))
        sum, found = hashlib.sha256(data).digest(), {}
        for name in b"a", b"b", b"c":
            change = replace(save(top, name, sum=sum), data=data)
            answer = await post(user, "batch", Batch(top, stamp(), [change]))
            found[name] = answer.status
            if answer.status == 200:
                (result,) = msgspec.msgpack.decode(answer.data, type=list[messages.Result])
                found[name] = result.error
            for n in cluster.masters if limit == "masters" else ():
                media = cluster.world.disk(f"master-{n}")
                media.capacity_bytes += MasterLimits().names_reserve_bytes // 2 - media.free_bytes()
            await site.scene.clock.sleep(2.0)
        assert (found[b"a"], found[b"c"]) == ("", 507 if limit == "masters" else "quota")
        page = await site.mount.read_directory(top, 0, 10)
        names = {entry.name for entry in page.entries} - {b".", b".."}
        assert names == {name for name, error in found.items() if not error}

    on_site(tmp_path, work)


def test_sums_and_tables_need_the_right_to_read(tmp_path) -> None:
    async def work(site: Site) -> None:
        top = int(await site.folder(ANN, "/team", 0o777))
        id = int(await site.put(ANN, "/team/secret", b"secret", 0o622))
        file = File(top, b"secret", (id, (await site.mount.attributes(id)).data_version))
        bob = await site.user(BOB)
        for route, ranges in (("outline", []), ("read", [(0, 6)]), ("segments", [(0, 6)])):
            assert (await post(bob, route, Ranges(top, file, ranges))).status == 403
        assert (
            await post(bob, "uploads", messages.BeginUpload(top, top, 6, file, [(0, 6)]))
        ).status == 403
        fetched = await post(bob, "fetch", messages.Fetch(top, stamp(), [file], False))
        assert [one["error"] for one in msgspec.msgpack.decode(fetched.data)] == ["forbidden"]
        assert (await bob.ask("POST", "sync/batch", b"{}")).status == 400

    on_site(tmp_path, work)


def test_a_shares_receiver_cannot_shed_an_inherited_acl(tmp_path) -> None:
    async def work(site: Site) -> None:
        top = int(await site.folder(ANN, "/ann/team"))
        entries = (acls.OWNER, 7, 0), (acls.USER, 0, EVE.uid), (acls.GROUP_OWNER, 5, 0)
        entries += (acls.MASK, 5, 0), (acls.OTHERS, 5, 0)
        acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *one) for one in entries)
        await site.mount.perform(SetXattr(top, acls.DEFAULT, acl, 0, ROOT))
        share = {"users": ["bob"], "permission": "edit"}
        await (await site.user(ANN)).good("POST", f"files/{top}/share", share)
        public = replace(save(top, b"f"), permissions=(0o644, ANN.gid))
        assert await errors(await site.user(BOB), top, public) == [""]
        assert (await site.mount.lookup(top, b"f")).mode & 0o777 == 0o600

    on_site(tmp_path, work)


def test_a_device_is_confirmed_in_the_browser_and_makes_nothing_that_outlives_it(tmp_path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        digest, file = digest_of("dfs_secret"), await site.put(ANN, "/ann/f")
        device = User(site.gateways[1], {"authorization": "Bearer dfs_secret"})
        page = f"/account/devices/new?digest={digest}&name=%3Cpc%3E"
        assert (await Browser(site).ask("GET", page)).headers["Location"].startswith("/login?next=")
        ann = await logged_in(site, ANN)
        shown = (await ann.ask("GET", page)).data.decode()
        assert (messages.device_code(digest) in shown, "<pc>" in shown) == (True, False)
        assert (await device.ask("GET", "me")).status == 401
        await ann.post("/account/devices", digest=digest, name="<pc>")
        assert (await device.good("GET", "me"))["name"] == "ann"
        assert (await device.ask("POST", "tokens", {"name": "x"})).status == 403
        assert (await device.ask("POST", f"files/{file}/share", {"link": True})).status == 403
        assert b"Revoke &lt;pc&gt;" in (await ann.ask("GET", "/account")).data
        await ann.post(f"/account/tokens/{digest[-16:]}/end")
        assert (await device.ask("GET", "me")).status == 401

    on_site(tmp_path, work)


@pytest.mark.parametrize("limit", ["directory", "scope"])
def test_a_limited_token_displaces_only_its_own_stamps(tmp_path, monkeypatch, limit) -> None:
    async def work(site: Site) -> None:
        async def status(user: User, drive: int, seen: int) -> int:
            asked = messages.GetChanges(top, Stamp(f"{drive:032x}", seen, seen + 1))
            return (await post(user, "changes", asked)).status

        top = int(await site.folder(ANN, "/ann/a"))
        limits = {limit: top if limit == "directory" else "read"}
        users = [await site.user(ANN), *[await site.user(ANN, **limits) for _ in range(2)]]
        for drive in range(8):
            assert await status(users[min(drive, 2)], drive, 0) == 200
        assert [await status(users[drive], drive, 1) for drive in range(3)] == [200, 200, 409]

    monkeypatch.setattr(stamps, "STAMPS_MAX", 3)
    on_site(tmp_path, work)


@pytest.mark.parametrize(("ended", "status"), [("token", 401), ("share", 404)])
def test_a_request_that_waits_ends_with_its_right(tmp_path, ended, status) -> None:
    async def work(site: Site) -> None:
        async def wait() -> None:
            assert (await post(bob, "wait", messages.Wait(top, cursor))).status == status

        top = int(await site.folder(ANN, "/ann/a"))
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        (share,) = (await ann.good("POST", f"files/{top}/share", {"users": ["bob"]}))["shares"]
        answer = await post(bob, "changes", messages.GetChanges(top, stamp()))
        cursor = msgspec.msgpack.decode(answer.data, type=messages.Changes).cursor
        with site.scene.clock.fail_after(3):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait)
                await site.scene.clock.sleep(1)
                if ended == "share":
                    await ann.ask("DELETE", f"shares/{share['share_id']}")
                else:
                    secret = bob.headers["authorization"].removeprefix("Bearer ")
                    await site.gateways[0].parts.tokens.documents.remove(digest_of(secret))

    on_site(tmp_path, work)


def test_waiting_devices_cost_the_leader_nothing_and_a_change_wakes_only_its_own(tmp_path) -> None:
    async def work(site: Site) -> None:
        ann, clock = await site.user(ANN, is_device=True), site.scene.clock
        tops = [int(await site.folder(ANN, f"/ann/{number}")) for number in range(30)]
        asked, woken = list[type](), list[int]()

        async def wait(top: int, cursor: str) -> None:
            answer = await post(ann, "wait", messages.Wait(top, cursor))
            if msgspec.msgpack.decode(answer.data, type=messages.Waited).has_changes:
                woken.append(top)

        def noting(original, client, message, *more, **named):
            asked.append(type(message))
            return original(client, message, *more, **named)

        folder = await site.folder(BOB, "/bob/shared")
        await web_shares.share(await site.user(BOB), folder, users=["ann"])
        await site.mount.perform(SetAttributes(int(await id_at(ann, "/ann")), ROOT, mode=0o755))
        for top in tops:
            answer = await post(ann, "changes", messages.GetChanges(top, stamp()))
        cursor = msgspec.msgpack.decode(answer.data, type=messages.Changes).cursor
        with Taps() as taps:
            taps.around(Client, "cluster_call", noting)
            async with trio.open_nursery() as nursery:
                for top in tops:
                    nursery.start_soon(wait, top, cursor)
                await clock.sleep(5)
                assert set(asked) == {GetChanges}
                assert len(asked) < len(tops)
                await site.put(ANN, "/ann/7/new")
                await site.mount.commit()
                await clock.sleep(1)
                assert woken == [tops[7]]
        assert woken == [tops[7]]

    on_site(tmp_path, work)


@pytest.mark.long
def test_a_mutant_that_replaces_any_version_is_found(tmp_path) -> None:
    """D1"""
    with Taps() as taps:
        taps.edit(batches._save, "(stamp_of(old) if old else None) != save.replaces", "False")
        with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
            test_every_change_is_conditional_and_stays_below_the_top(tmp_path)
