"""Rewinds and activity through the REST interface, where they meet shares, locks and erasures."""

import pytest
import trio
from msgspec import inspect, msgpack
from msgspec.structs import replace

from dfs.client import snapshots
from dfs.client.shards.erasures import Erasing
from dfs.gateway.web import routes
from dfs.messages.common import ROOT
from dfs.messages.erasure import PlanErasure
from dfs.messages.trash import EmptyTrash
from dfs.remote.sync_protocol import messages
from master.erasure.service import ErasureService
from master.history.mass_changes import service
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, on_site
from tests.master.history.expiring import first_alert
from tests.rewind.desk import Desk
from tests.support.audit_trail import records, turn_on
from tests.support.web_jobs import Jobs
from tests.support.web_reading import read
from tests.support.web_shares import share, status

LOCK = (
    b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope>'
    b"<locktype><write/></locktype></lockinfo>"
)
GOOD = {"snapshot": "good"}


async def rewound(jobs, user, folder, **order):
    job = await jobs.do(user, "rewind", folder, rewind=GOOD | order)
    assert job["failed"] == []
    return job["results"][0]["rewind"]


@pytest.mark.parametrize("has_trash", [True, False])
def test_shares_stay_with_their_files_and_ended_ones_stay_ended(tmp_path, has_trash):
    async def work(site):
        ann, guest, jobs = await site.user(ANN), await site.user(GUEST), Jobs(site)
        desk, top = (
            Desk(site.mount, ANN.credentials, "/ann/top"),
            await site.folder(ANN, "/ann/top"),
        )
        folder, shares = await site.folder(ANN, "/ann/top/d"), {}
        for name in ("locked", "removed", "ended", "d/inner", "displaced"):
            await desk.write(name, name.encode())
        for name in ("locked", "removed", "ended"):
            shares[name] = await share(ann, await desk.inode(name), users=[GUEST.name])
        await share(ann, folder, users=[GUEST.name])
        await ann.good("POST", f"files/{await desk.inode('locked')}/comments", {"text": "nice"})
        await snapshots.create(site.mount, b"good")

        await ann.good("DELETE", f"shares/{shares['ended']['share_id']}")
        await desk.save("locked", b"noise")
        await desk.move("locked", "locked.locked")
        await desk.remove("removed", "ended", "d/inner", "d")
        await desk.move("displaced", "/ann/displaced")
        await desk.write("displaced", b"another file")
        await share(ann, await desk.inode("displaced"), users=[GUEST.name])
        if not has_trash:
            await site.mount.cluster_call(EmptyTrash(0, ROOT), may_last=True)
            await site.scene.clock.sleep(10)
        assert (await rewound(jobs, ann, top))["skips"] == []
        for name in ("locked", "removed", "d/inner"):
            assert await read(guest, f"files/{await desk.inode(name)}/download") == name.encode()
        for name in ("ended", "displaced"):
            assert await status(guest, f"files/{await desk.inode(name)}") == 404
        comments = await ann.good("GET", f"files/{await desk.inode('locked')}/comments")
        assert [one["text"] for one in comments["comments"]] == ["nice"]
        assert (await rewound(jobs, ann, top))["changed"] == 0

    on_site(tmp_path, work)


def test_a_share_reaches_only_its_own_time_and_place(tmp_path):
    async def work(site):
        ann, bob, eve = [await site.user(one) for one in (ANN, BOB, EVE)]
        desk, jobs = Desk(site.mount, ANN.credentials, "/ann/top"), Jobs(site)
        top, inner = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/inner")
        await desk.write("a", b"1")
        await desk.write("/ann/inner/secret", b"1")
        await snapshots.create(site.mount, b"early")
        await share(ann, top, users=[BOB.name], permission="edit")
        await share(ann, top, users=[EVE.name])
        await snapshots.create(site.mount, b"good")
        await desk.remove("/ann/inner/secret")
        await desk.move("/ann/inner", "inner")
        await desk.write("a", b"2")
        await desk.change("a", mode=0o600)
        await site.mount.commit()

        assert await jobs.codes(bob, "rewind", top, rewind={"snapshot": "early"}) == ["no_history"]
        assert await jobs.codes(bob, "rewind", inner, rewind=GOOD) == ["no_history"]
        assert await jobs.codes(eve, "rewind", top, rewind=GOOD) == ["forbidden"]
        assert await status(eve, f"files/{top}/activity") == 403
        for folder in (top, inner):
            assert "secret" not in str(await bob.good("GET", f"files/{folder}/activity"))
        reader, order = await site.user(ANN, scope="read"), {"do": "rewind", "files": [top]}
        assert await status(reader, jobs.new(), "PUT", order | {"rewind": GOOD}) == 403
        assert await status(ann, jobs.new(), "PUT", order) == 400
        assert (await rewound(jobs, reader, top, dry_run=True))["changed"] == 2

        lock = (await ann.ask("LOCK", "/dav/top/a", LOCK)).headers["Lock-Token"]
        assert await jobs.codes(bob, "rewind", top, rewind=GOOD) == ["in_use"]
        await ann.good("UNLOCK", "/dav/top/a", lock_token=lock)
        await rewound(jobs, bob, top)
        assert (await desk.contents(), (await desk.find("a")).mode & 0o777) == ({"a": b"1"}, 0o600)

    on_site(tmp_path, work)


def test_activity_names_the_device_whose_changes_can_be_undone(tmp_path):
    async def work(site):
        await turn_on(site.mount)
        jobs = Jobs(site)
        laptop = await site.user(ANN, name="old laptop", is_device=True)
        phone, bob = await site.user(ANN, name="phone"), await site.user(BOB)
        top, desk = await site.folder(ANN, "/top", 0o777), Desk(site.mount, ANN.credentials, "/top")
        await desk.mkdir("private", mode=0o700)
        for name in "ab":
            await desk.write(name, b"old", 0o666)
        await snapshots.create(site.mount, b"quiet")
        await phone.good("PUT", "content/top/c", b"new")
        await snapshots.create(site.mount, b"good")
        await laptop.good("PUT", "content/top/a", b"bad")
        await laptop.good("DELETE", "content/top/b")
        await phone.good("PUT", "content/top/private/secret", b"new")

        bad, quiet = (await bob.good("GET", f"files/{top}/activity"))["periods"]
        assert (quiet["snapshot"], quiet["counts"]) == ("quiet", {"added": 1})
        assert (bad["snapshot"], bad["counts"]) == ("good", {"changed": 1, "removed": 1})
        (actor,) = bad["actors"]
        assert (actor["person"], actor["device"]) == ("ann", "old laptop")
        for by in ("old laptop", "ann/old laptop"):
            order = {"snapshot": "quiet", "by": by, "dry_run": True}
            assert (await rewound(jobs, bob, top, **order))["changed"] == 2
        await rewound(jobs, bob, top, snapshot="quiet", by=actor["by"])
        found = await desk.contents()
        assert [found[name] for name in "abc"] == [b"old", b"old", b"new"]
        steps = [one for one in await records(site.mount) if one.is_rewind]
        assert {(one.uid, one.address) for one in steps} == {(BOB.uid, "127.0.0.1")}

    on_site(tmp_path, work)


def test_laptops_may_remove_what_a_rewind_has_removed_until_it_is_back(tmp_path):
    async def work(site):
        ann, bob, jobs = await site.user(ANN), await site.user(BOB), Jobs(site)
        top = await site.folder(ANN, "/top")
        await snapshots.create(site.mount, b"good")
        ids = [int(await site.put(ANN, f"/top/{name}")) for name in "abc"]
        await Desk(site.mount).move("/top/b", "/b")
        await snapshots.create(site.mount, b"two")
        await Desk(site.mount).move("/b", "/top/b")
        for snapshot, expected in (("good", ids), ("two", ids[1:2])):
            await rewound(jobs, ann, top, snapshot=snapshot)
            answer = await bob.ask("POST", "sync/confirmed", msgpack.encode(messages.Removals(ids)))
            assert msgpack.decode(answer.data) == expected

    on_site(tmp_path, work)


def test_files_that_were_handed_over_do_not_return_to_the_leaver(tmp_path):
    async def work(site):
        root = Desk(site.mount, top="/eve")
        for name in ("kept", "moved out"):
            await site.put(EVE, f"/eve/{name}")
        bob = Desk(site.mount, BOB.credentials, "/open")
        await site.folder(ANN, "/open", 0o777)
        await site.put(EVE, "/open/public")
        await site.put(EVE, "/open/secret", b"secret", 0o600)
        await snapshots.create(site.mount, b"good")
        accounts = site.gateways[0].parts.accounts.documents
        await accounts.change(str(EVE.uid), lambda old: replace(old, enabled=False))
        for path in ("", "kept", "moved out"):
            await root.change(path, uid=BOB.uid, gid=BOB.gid)
        await root.move("moved out", "/bob/a")
        await root.rewind("good")
        assert [(await root.find(one)).uid for one in ("", "kept", "moved out")] == [BOB.uid] * 3

        await bob.save("public", b"makes him no heir")
        await bob.remove("secret")
        await site.mount.cluster_call(EmptyTrash(0, ROOT), may_last=True)
        await site.scene.clock.sleep(10)
        await bob.rewind("good")
        assert "secret" not in await bob.contents()

    on_site(tmp_path, work)


def test_an_erased_file_does_not_return_at_any_stage_of_its_erasure(tmp_path, monkeypatch):
    reached, goes_on = trio.Event(), trio.Event()
    erase_history = ErasureService._erase_history

    async def late(*arguments):
        reached.set()
        await goes_on.wait()
        return await erase_history(*arguments)

    monkeypatch.setattr(ErasureService, "_erase_history", late)

    async def work(site):
        ann, jobs = await site.user(ANN), Jobs(site)
        desk, top = (
            Desk(site.mount, ANN.credentials, "/ann/top"),
            await site.folder(ANN, "/ann/top"),
        )
        await desk.write("diagnosis", b"1")
        await snapshots.create(site.mount, b"good")
        await desk.remove("diagnosis")
        await site.mount.commit()
        assert "diagnosis" in str(await rewound(jobs, ann, top, dry_run=True))
        preview = jobs.last
        erasing = Erasing(site.mount, PlanErasure((b"/ann/top/diagnosis",), "case"))
        await erasing.plan()
        await erasing.begin(is_urgent=True, uid=0, via="a test")
        await reached.wait()
        assert await desk.find("/.snapshots/good/ann/top/diagnosis")
        assert await status(ann, preview) == 404
        for _ in range(2):
            assert "diagnosis" not in str(await rewound(jobs, ann, top))
            assert await desk.contents() == {}
            goes_on.set()
            await site.scene.clock.sleep(5)

    on_site(tmp_path, work)


def test_the_preview_names_links_and_shares_that_are_younger_than_the_contents(tmp_path):
    async def work(site):
        ann, bob, jobs = await site.user(ANN), await site.user(BOB), Jobs(site)
        desk, top = (
            Desk(site.mount, ANN.credentials, "/ann/top"),
            await site.folder(ANN, "/ann/top"),
        )
        await desk.mkdir("out", "untouched")
        for path in ("out/margins", "offer", "known"):
            await desk.write(path, b"internal")
        await share(ann, await desk.inode("known"), link=True)
        await share(ann, top, users=[BOB.name], permission="edit")
        await snapshots.create(site.mount, b"good")
        await desk.remove("out/margins")
        for path in ("out", "offer", "untouched"):
            await share(ann, await desk.inode(path), link=True)
        await site.user(EVE)
        await share(ann, await desk.inode("/ann"), users=[EVE.name])
        for path in ("offer", "known"):
            await desk.write(path, b"cleaned!")
        await site.mount.commit()
        found = (await rewound(jobs, ann, top, dry_run=True))["warnings"]
        assert [(one["path"], one["text"].partition(" is from")[0]) for one in found] == [
            ("..", "a share"),
            ("offer", "a public link"),
            ("out", "a public link"),
        ]
        found = (await rewound(jobs, bob, top, dry_run=True))["warnings"]
        assert [one["path"] for one in found if one["kind"] == "share"] == ["."]

    on_site(tmp_path, work)


def test_unknown_fields_and_parameters_and_the_future_are_refused(tmp_path):
    async def work(site):
        ann, jobs, top = await site.user(ANN), Jobs(site), await site.folder(ANN, "/top")
        await snapshots.create(site.mount, b"good")
        await site.put(ANN, "/top/work")
        order = {"do": "rewind", "files": [top], "rewind": GOOD}
        for slip in (
            {"rewind": GOOD | {"dryRun": True}},
            {"dry_run": True},
            {"do": "delete", "rewind": GOOD | {"dry_run": True}},
            {"rewind": GOOD | {"by": "ann", "remove_only": "ann"}},
        ):
            assert await status(ann, jobs.new(), "PUT", order | slip) == 400
        assert await status(ann, f"{jobs.new()}?dry_run=true", "PUT", order) == 400
        assert await jobs.codes(ann, "rewind", top, rewind={"time": "2999-01-01T00:00:00Z"}) == [
            "invalid"
        ]
        assert await jobs.codes(ann, "rewind", top, rewind=GOOD | {"remove_only": "x"}) == [
            "invalid"
        ]
        assert await status(ann, "files?path=/top/work&_=1") == 200
        found = await ann.good("GET", "search?q=work&since=2999-07-01+2pm&zone=Europe/Berlin")
        assert (found["files"], found["since"]) == ([], "2999-07-01T14:00:00+02:00")

    on_site(tmp_path, work)


def test_every_body_of_the_interface_refuses_unknown_fields():
    def structs(kind):
        if isinstance(kind, inspect.StructType):
            yield kind
            yield from (found for field in kind.fields for found in structs(field.type))
        for inner in (
            *getattr(kind, "types", ()),
            getattr(kind, "item_type", None),
            getattr(kind, "type", None),
        ):
            yield from structs(inner) if inner else ()

    bodies = [inspect.type_info(route.body) for route in routes.ROUTES if route.body]
    assert [
        one.cls for body in bodies for one in structs(body) if not one.forbid_unknown_fields
    ] == []


def test_a_mass_change_reaches_its_people_and_leads_to_the_snapshot_before(
    tmp_path, monkeypatch, expected_logs
):
    expected_logs("mass change of", required=True)
    monkeypatch.setattr(service, "SUSPICIOUS_FILES", 4)

    async def work(site):
        ann, bob, eve = [await site.user(one) for one in (ANN, BOB, EVE)]
        top, desk = await site.folder(ANN, "/top", 0o777), Desk(site.mount, ANN.credentials, "/top")
        await desk.mkdir("old", mode=0o777)
        for name in ("a.txt", "b.txt", "c.txt", "d.txt", "old/1.pdf"):
            await desk.write(name, b"good")
        await snapshots.create(site.mount, b"good")
        for name in "abcd":
            await desk.of(BOB.credentials).move(f"{name}.txt", f"{name}.locked")
            if name == "b":
                await desk.remove("old/1.pdf", "old")
                await snapshots.create(site.mount, b"amid")
        await site.mount.commit()
        await first_alert(site.mount)
        for _ in range(2):
            await site.gateways[0].parts.alerts._look()
        for user, count in ((ann, 1), (bob, 1), (eve, 0)):
            notices = (await user.good("GET", "notices"))["notices"]
            assert [(one["kind"], one["file_id"]) for one in notices] == [("alert", top)] * count
        assert "mass_change_at" in await ann.good("GET", f"files/{top}/children")

        later, first = (await ann.good("GET", f"files/{top}/activity"))["periods"]
        marks = [
            (one["snapshot"], one["has_alert"], one["continues_alert"]) for one in (later, first)
        ]
        assert marks == [("amid", False, True), ("good", True, False)]
        assert (later["counts"], first["counts"]) == ({"renamed": 2}, {"renamed": 2, "removed": 2})
        assert "old/1.pdf" in [one["path"] for one in first["examples"]]
        found = (await rewound(Jobs(site), ann, top, snapshot="amid", dry_run=True))["warnings"]
        assert [one["text"][-14:] for one in found if one["kind"] == "mass_change"] == [
            "rewind to good"
        ]

    on_site(tmp_path, work)
