"""The web gateway, the feed, search and the audit trail on three shards, as one namespace."""

import re
from urllib.parse import unquote

import pytest
import trio

from dfs.admin import audit_settings, shard_settings, volumes
from dfs.client import classes, snapshots
from dfs.client.feed import Follower
from dfs.client.shards import copy_moves
from dfs.client.shards.volume_index import VolumeIndex
from dfs.client.trash import TrashCan
from dfs.errors import Code, Failure
from dfs.gateway.search import process
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.search.tags import IGNORE
from dfs.gateway.web.editing.saver import Saver
from dfs.gateway.web.jobs import move_by_copy
from dfs.gateway.web.uploads import Uploads
from dfs.messages.audit import AuditSettings
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes, SetXattr, Unlink
from dfs.messages.trash import ShowLost
from dfs.rules.namespace.shard_inodes import shard_of
from master.state.trash import losses
from tests.gateway.web.site import ANN, BOB, EVE, User
from tests.shards.gateways import (
    SOON_S,
    changes,
    restore,
    site_on,
    spread,
    volume_of,
    with_unequal_classes,
)
from tests.shards.moving import before
from tests.shards.rig import AWAY, Rig, case, names, refusal
from tests.support import audit_trail, sim_recovery, sim_shards, web_files, web_reading
from tests.support.scenarios import content
from tests.support.searching import all_pages, find
from tests.support.short_waits import advance_wall_time, short_retries
from tests.support.sim_snapshots import take
from tests.support.web_files import id_at
from tests.support.web_jobs import Jobs
from tests.support.web_login import PASSWORD, logged_in, with_passwords
from tests.support.web_shares import share
from tests.support.web_uploads import begin
from tests.volumes.rig import discard, get, mkdir, outcome, put


async def dav_names(user: User, folder: str) -> list[str]:
    answer = await user.ask("PROPFIND", f"/dav/{folder}", depth="1")
    assert answer.status == 207, answer.data
    found = re.findall("<D:response><D:href>/dav/([^<]+)", answer.data.decode())[1:]
    return sorted(unquote(one).removeprefix(f"{folder}/") for one in found)


async def rename(rig: Rig, parent: int, name: bytes, new_parent: int, new_name: bytes) -> None:
    await rig.client.perform(Rename(parent, name, new_parent, new_name, 0, ROOT))
    await rig.client.commit()


@case((move_by_copy.follow_into_shard, "if successors:", "if False:"))
async def test_shares_comments_and_favourites_follow_a_move_into_another_shard(rig: Rig):
    site = await site_on(rig)
    ann, bob, jobs = await site.user(ANN), await site.user(BOB, 1), Jobs(site)
    folder, file = await site.folder(ANN, "/ann/d"), await site.put(ANN, "/ann/d/a", b"old")
    await share(ann, folder, users=["bob"], permission="edit")
    link = (await share(ann, file, link=True))["url"].removeprefix("http://localhost")
    await ann.good("POST", f"files/{file}/comments", {"text": "fine"})
    await bob.good("PUT", f"files/{file}/favourite")
    await bob.good("PUT", "/dav/Shared with me/d/a", b"new")
    teams = site.gateways[0].parts.teams
    await teams.add(str(await site.folder(ANN, "/ann/d/team")), 77)
    for shard in (2, 0):
        target = await volume_of(rig, ANN, f"/to-{shard}", shard)
        assert await jobs.codes(ann, "move", folder, to=str(target)) == []
        folder, file = await id_at(ann, f"/to-{shard}/d"), await id_at(ann, f"/to-{shard}/d/a")
        assert await web_reading.read(bob, "/dav/Shared with me/d/a") == b"new"
        assert await web_reading.read(site.stranger(), f"{link}?download") == b"new"
        assert len((await bob.good("GET", f"files/{file}/comments"))["comments"]) == 1
        assert [one["file_id"] for one in (await bob.good("GET", "favourites"))["files"]] == [file]
        assert await teams.names() == [await id_at(ann, f"/to-{shard}/d/team")]
    above = (await ann.good("GET", f"files/{file}/ancestors"))["folders"]
    assert [one["path"] for one in above] == ["/", "/to-0", "/to-0/d"]


@case()
async def test_a_file_from_another_shard_does_not_get_the_link_of_the_one_it_replaces(rig: Rig):
    site = await site_on(rig)
    ann, target = await site.user(ANN), await volume_of(rig, ANN, "/to", 2)
    private, public = await site.put(ANN, "/ann/a", b"private"), await site.put(ANN, "/to/a")
    await advance_wall_time(rig.clock, 61)
    link = (await share(ann, public, link=True))["url"].removeprefix("http://localhost")
    await Jobs(site).do(ann, "move", private, to=str(target), on_conflict="replace")
    assert await get(rig.client, b"/to/a") == b"private"
    assert (await site.stranger().ask("GET", f"{link}?download")).status == 404


async def mv(rig: Rig, source: bytes, target: bytes, files: list[bytes]) -> None:
    """Do what mv(1) does. `files` are paths below the source, or "" if that is a file."""
    old, new = await rig.tree.place(source), await rig.tree.place(target)
    renaming = rig.client.perform(Rename(old.parent, old.name, new.parent, new.name, 0, ROOT))
    assert await outcome(renaming) == "EXDEV"
    if files == [b""]:
        await outcome(rig.client.perform(Unlink(new.parent, new.name, ROOT)))
        await put(rig.client, new.parent, new.name, await get(rig.client, source))
    for file in files:
        place = await rig.tree.place(source + file)
        await rig.client.perform(Unlink(place.parent, place.name, ROOT))


async def shown_by_link(site, link: str) -> bytes | int:
    answer = await site.stranger().ask("GET", f"{link}?download")
    return answer.data if answer.status == 200 else answer.status


@case(
    (copy_moves.report, "[source.inode] if crosses else []", "[]"),
    (copy_moves.report, "if stat.S_ISDIR(source.mode):", "if False:"),
    (losses._lose_name, "or copy_moves.leaves_shard(transaction, at, number)", ""),
)
async def test_a_file_under_the_name_that_mv_has_left_for_another_shard_is_no_save(rig: Rig):
    site = await site_on(rig)
    ann = await site.user(ANN)
    await site.folder(ANN, "/ann/d")
    await site.folder(ANN, "/team")
    await site.mount.commit()
    await volume_of(rig, ANN, "/team/far", 1)
    for source, file in (("/ann/a", ""), ("/ann/d", "/a"), ("/team", "/far/a")):
        shared = await share(ann, await site.put(ANN, source + file), link=True)
        await advance_wall_time(rig.clock, 60)  # the trash keeps no file that is new
        await mv(rig, source.encode(), b"/v/2/moved", [file.encode()])
        place = await rig.tree.place(f"{source}{file}".encode())
        new = await put(rig.client, place.parent, place.name, b"private")
        await rig.client.commit()
        assert (await ann.good("GET", f"files/{new}/versions"))["versions"] == []
        assert await shown_by_link(site, shared["url"].removeprefix("http://localhost")) == 404


@case(
    (copy_moves.report, "if crosses and await", "if False and await"),
    (
        copy_moves._replaces_other_file,
        "return not is_new_version(",
        "return True or is_new_version(",
    ),
)
async def test_mv_from_another_shard_is_a_save_only_if_a_rename_would_be_one(rig: Rig):
    site = await site_on(rig)
    ann = await site.user(ANN)
    await put(rig.client, rig.roots[2], b"older", b"private")
    await rig.clock.sleep(2)
    shared = await share(ann, await site.put(ANN, "/ann/a"), link=True)
    link = shared["url"].removeprefix("http://localhost")
    await put(rig.client, rig.roots[2], b"a.tmp", b"saved")
    for name, shown in ((b"a.tmp", b"saved"), (b"older", 404)):
        await mv(rig, b"/v/2/" + name, b"/ann/a", [b""])
        await rig.client.commit()
        assert await shown_by_link(site, link) == shown


@short_retries
@case((copy_moves.report, "ignoring(Code.ERRNO)", "ignoring(*Code)"), logs=AWAY)
async def test_mv_does_not_begin_to_copy_unless_the_sources_shard_knows_of_it(rig: Rig):
    await put(rig.client, rig.roots[1], b"a")
    await rig.client.commit()

    async def stop():
        sim_shards.stop(rig.shards[1])

    with before(copy_moves, "report", stop):
        rename = Rename(rig.roots[1], b"a", rig.roots[2], b"a", 0, ROOT)
        assert await outcome(rig.client.perform(rename)) not in ("ok", "EXDEV")


@case()
async def test_trash_and_versions_reach_into_volumes_which_cannot_be_deleted(rig: Rig):
    site = await site_on(rig)
    ann, above = await site.user(ANN), await site.folder(ANN, "/team")
    await site.folder(ANN, "/team/d")
    await site.mount.commit()
    await snapshots.create(rig.client.first_client, b"of shard 0 alone")
    await volume_of(rig, ANN, "/team/d/far", 2)
    await ann.good("PUT", "content/team/d/far/a", b"old")
    await snapshots.create(rig.client.first_client, b"without the volume's shard")
    await take(rig.client, b"whole")
    new = await ann.good("PUT", "content/team/d/far/a", b"newer")
    versions = (await ann.good("GET", f"files/{new['file_id']}/versions"))["versions"]
    assert {one["size"] for one in versions} == {3}
    assert await web_files.refusal(ann, "DELETE", "content/team/d") == "409 volume"
    assert (await ann.good("GET", f"files/{above}/size"))["bytes"] == 5
    await ann.good("DELETE", "content/team/d/far/a")
    for query in (f"?under={above}", ""):
        (kept,) = (await ann.good("GET", f"trash{query}"))["kept"]
        assert kept["path"] == "/team/d/far/a"
    await ann.good("POST", f"kept/{kept['kept_id']}/restore")
    assert await get(rig.client, b"/team/d/far/a") == b"newer"


@case((Uploads.new_id, "if shard else id", "if False else id"), logs=".")
async def test_an_upload_goes_back_with_its_shard(rig: Rig):
    """A record elsewhere would say that a piece is there which the restore has lost."""
    site = await site_on(rig)
    ann = await site.user(ANN)
    upload = await begin(ann, await id_at(ann, "/ann"), 4)
    dump = await sim_recovery.make_dump(rig.shards[1])
    await ann.good("PUT", f"{upload}/0", b"data")
    await restore(rig, 1, dump)
    assert await web_files.refusal(ann, "POST", f"{upload}/complete") == "409 incomplete"
    await ann.good("PUT", f"{upload}/0", b"data")
    await ann.good("POST", f"{upload}/complete")
    assert await get(rig.client, b"/ann/a") == b"data"


@case(logs=AWAY)
async def test_an_edited_text_stays_in_its_shard_and_is_saved_while_another_is_away(rig: Rig):
    site = await site_on(rig)
    bob, file = await site.user(BOB), await site.put(BOB, "/bob/a.txt", b"old")
    joined = await bob.good("POST", f"files/{file}/edit")
    sim_shards.stop(rig.shards[1])
    typed = {"version": joined["version"], "page": "0" * 16, "serial": 1, "steps": [3, "er"]}
    await bob.good("POST", f"edits/{joined['edit_id']}", typed)
    with rig.clock.move_on_after(10):
        await Saver(site.gateways[1].parts).job.run()
    assert await get(rig.client, b"/bob/a.txt") == b"older"
    assert b"edits" not in await names(rig.client, b"/.dfs-s3")


@short_retries
@case(logs=AWAY)
async def test_a_shard_that_is_away_shows_as_such_and_holds_up_nothing_else(rig: Rig):
    site = await site_on(rig)
    await with_passwords(site)
    ann, bob, eve = [await site.user(one) for one in (ANN, BOB, EVE)]
    far, near = await site.folder(ANN, "/ann/far"), await site.folder(EVE, "/eve/near")
    await share(ann, far, users=["bob"], permission="edit")
    given = await share(eve, near, users=["bob"], permission="edit")
    await site.put(ANN, "/ann/far/a")
    await bob.good("PUT", f"files/{far}/favourite")
    await bob.good(
        "POST", "files/upload/initiate", {"file_name": "b", "file_size": 4, "parent_folder_id": far}
    )
    lock = b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope></lockinfo>'
    assert (await bob.ask("LOCK", "/dav/Shared with me/far/a", lock)).status == 200
    administrator = await logged_in(site, ANN)
    sim_shards.stop(rig.shards[1])
    await rig.clock.sleep(10)
    with rig.clock.fail_after(SOON_S):
        listing = (await bob.good("GET", "files/1/children"))["files"]
        assert [one["file_name"] for one in listing if one["is_unavailable"]] == ["ann"]
        await bob.good("GET", f"marks?ids={','.join(one['file_id'] for one in listing)}")
        shares = await bob.good("GET", "shares")
        assert [one["file"]["is_unavailable"] for one in shares["received"]] == [True, False]
        for route in ("shares", "favourites", "recent"):
            assert (await bob.good("GET", route))["is_partial"]
        assert not (await bob.good("GET", "search?q=a"))["complete"]
        assert not (await bob.good("GET", "trash"))["complete"]
        await bob.good("GET", "notices")
        assert (await ann.good("GET", "me"))["home_folder_id"]
        assert await dav_names(bob, "Shared with me") == ["far/", "near/"]
        assert (await bob.ask("GET", "/dav/Shared with me/far/a")).status == 503
        await bob.good("MKCOL", "/dav/Shared with me/near/d")
        await bob.good("DELETE", "/dav/Shared with me/near/d")
        await eve.good("DELETE", f"shares/{given['share_id']}")
    for page in ("", "/people", "/teams", "/credentials", "/audit", "/usage", "/servers?shard=2"):
        with rig.clock.fail_after(SOON_S):
            assert (await administrator.ask("GET", f"/admin{page}")).status == 200, page

    async def unavailable(target: str) -> None:
        assert await web_files.refusal(bob, "GET", target) == "503 unavailable"

    async with trio.open_nursery() as nursery:
        for target in (f"files/{far}/children", f"files/{far}/download", "files?path=/ann/far"):
            nursery.start_soon(unavailable, target)
    await sim_shards.start_again(rig.shards[1])
    await rig.clock.sleep(SOON_S)
    assert await dav_names(bob, "Shared with me/far") == ["a"]


@case(logs=AWAY, masters=3)
async def test_rest_and_webdav_go_on_while_leaders_are_killed(rig: Rig):
    site = await site_on(rig)
    ann, other, wanted = await site.user(ANN), await site.user(ANN, 1), []
    for shard in range(3):
        await volume_of(rig, ANN, f"/to-{shard}", shard)

    async def kill() -> None:
        for shard in rig.shards:
            await rig.clock.sleep(0.3)
            rig.world.crash(leader := await shard.until_leader())
            await shard.until_leader()
            rig.world.restart(leader)
        killed.set()

    killed, jobs = trio.Event(), Jobs(site)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(kill)
        while not killed.is_set():
            name, there = f"file-{len(wanted)}", f"/to-{len(wanted) % 3}"
            data = content(len(wanted), 40_000)
            await ann.good("PUT", f"/dav/{name}.tmp", data)
            await other.good("MOVE", f"/dav/{name}.tmp", destination=f"/dav/{name}")
            file, folder = await id_at(ann, f"/ann/{name}"), await id_at(ann, there)
            assert await jobs.codes(other, "move", file, to=folder) == []
            assert await dav_names(ann, "") == []
            wanted.append((f"content{there}/{name}", data))
    assert len(wanted) >= 3
    for target, data in wanted:
        assert await web_reading.read(ann, target) == data


@case()
async def test_administrators_see_each_shard_and_make_homes_as_volumes(rig: Rig):
    site = await site_on(rig)
    await with_passwords(site)
    await with_unequal_classes(rig)
    await spread(rig, b"home")
    browser, homes = await logged_in(site, ANN), []
    for name in ("cy", "dan", "fay"):
        fields = {"name": name, "role": "user", "quota": "1GB", "sure": "yes", "proof": PASSWORD}
        assert (await browser.post("/admin/people", do="invite", **fields)).status == 200
        homes.append(await rig.tree.find(b"/home/" + name.encode()))
        assert (await browser.post(f"/admin/people/{name}", do="quota")).status == 303
    assert sorted(shard_of(one.inode) for one in homes) == [0, 1, 2]
    assert {(one.mode & 0o777, one.quota == one.inode, one.uid > 0) for one in homes} == {
        (0o700, True, True)
    }
    assert b"s2-chunkserver-1" in (await browser.ask("GET", "/admin/servers?shard=2")).data
    assert (await browser.ask("GET", "/admin/servers?shard=3")).status == 404
    done = await browser.post("/admin/servers?shard=2", do="maintenance", server="1")
    assert done.headers["Location"] == "/admin/servers?done=maintenance&shard=2"
    await browser.post("/admin/classes", do="make", name="warm", after="1d")
    await browser.post("/admin/classes", do="give", path="/ann", sure="1", **{"class": "warm"})
    assert await classes.Names(rig.client).of(await rig.tree.find(b"/ann")) == "warm"
    for page in ("", "usage", "clients", "mirror", "load", "classes", "snapshots"):
        assert (await browser.ask("GET", f"/admin/{page}".rstrip("/") + "?shard=1")).status == 200


# -- the feed


@case(logs=AWAY)
async def test_the_long_poll_has_the_changes_of_all_shards(rig: Rig):
    site = await site_on(rig)
    ann, above = await site.user(ANN), await site.folder(ANN, "/team")
    await site.mount.commit()
    await volume_of(rig, ANN, "/team/one", 1)
    cursor = (await ann.good("GET", f"sync/delta?under={above}"))["next_cursor"]

    async def news() -> set[str]:
        nonlocal cursor
        found, has_more = set(), True
        while has_more:
            query = f"under={above}&cursor={cursor}&limit=1&wait={0 if found else 9}"
            answer = await ann.good("GET", f"sync/delta?{query}")
            found |= {one["file"]["path"] for one in answer["changes"] if one["file"]}
            cursor, has_more = answer["next_cursor"], answer["has_more"]
        return found

    async def later(*paths: str) -> None:
        await rig.clock.sleep(2)
        for path in paths:
            await site.put(ANN, path)
        await site.mount.commit()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(later, "/ann/elsewhere", "/team/one/a", "/team/one/b")
        with rig.clock.fail_after(3):
            assert await news() == {"/team/one", "/team/one/a", "/team/one/b"}
    await volume_of(rig, ANN, "/team/two", 2)
    assert await news() == {"/team/two"}
    await later("/team/one/c", "/team/two/a")
    sim_shards.stop(rig.shards[1])
    assert await news() == {"/team/two", "/team/two/a"}
    await sim_shards.start_again(rig.shards[1])
    assert await news() == {"/team/one", "/team/one/c"}


def following(top: bytes):
    async def scenario(rig: Rig) -> None:
        await put(rig.client, await mkdir(rig.client, rig.roots[1], b"d"), b"a")
        outside = await volumes.create(rig, b"/outside", shard=2)
        await put(rig.client, outside, b"b")
        await volumes.detach(rig, b"/outside")
        await rig.client.commit()
        found, cursor = await changes(rig, top)
        assert found - {b"/"} == {b"/v", b"/v/0", b"/v/1", b"/v/2", b"/v/1/d", b"/v/1/d/a"}
        running = Follower(rig.client, top)
        _ = [one async for one in running.begin()]
        await discard(rig.client, (await rig.tree.find(b"/v/1/d")).inode, b"a")
        await put(rig.client, rig.roots[2], b"c")
        await volumes.attach(rig, outside, b"/v/new")
        await rig.client.commit()
        wanted = {b"-/v/1/d/a", b"/v/1/d", b"/v/2", b"/v/2/c", b"/v", b"/v/new", b"/v/new/b"}
        found, later = await changes(rig, top, cursor)
        assert wanted <= found <= wanted | {b"/v/2", b"/v/1", b"/v/0"}
        assert {
            (b"" if one.attributes else b"-") + one.path for one in await running.more()
        } == wanted
        assert await changes(rig, top, later) == (set(), later)
        with pytest.raises(Failure) as caught:
            await changes(rig, top, later.partition(".")[0])
        assert caught.value.code is Code.STALE_VERSION
        found, inside = await changes(rig, b"/v/2")
        sim_shards.stop(rig.shards[1])
        await put(rig.client, rig.roots[2], b"e")
        assert (await changes(rig, b"/v/2", inside))[0] == {b"/v/2", b"/v/2/e"}
        assert "shard 1" in await refusal(changes(rig, top, later))

    return scenario


test_the_changes_of_the_root_are_those_of_all_shards = case(logs=AWAY)(following(b"/"))
test_the_changes_of_a_directory_are_those_of_its_volumes = pytest.mark.long(
    covered_by="test_the_changes_of_the_root_are_those_of_all_shards"
)(case(logs=AWAY)(following(b"/v")))


@case()
async def test_the_index_of_volumes_follows_renames(rig: Rig):
    index, root = VolumeIndex((await rig.command()).client), rig.client.root_inode

    async def below(inode: int) -> list[bytes]:
        return sorted(one.path for one in await index.below(await rig.client.attributes(inode)))

    assert await below(root) == [b"v/1", b"v/2"]
    new = await mkdir(rig.client, await mkdir(rig.client, root, b"a"), b"b")
    await rename(rig, root, b"v", new, b"w")
    await rename(rig, rig.above, b"1", root, b"one")
    await volumes.create(rig, b"/a/c/new", shard=1)
    await rig.client.commit()
    assert await below(root) == [b"a/b/w/2", b"a/c/new", b"one"]
    await volumes.remove(rig, b"/a/c/new")
    await rig.client.commit()
    assert (await below(new), await below(root)) == ([b"w/2"], [b"a/b/w/2", b"one"])


# -- search and the audit trail


@case(logs=AWAY)
async def test_each_shard_has_its_own_index(rig: Rig):
    site = await site_on(rig)
    ann, above = await site.user(ANN), await site.folder(ANN, "/team")
    ignored = int(await site.folder(ANN, "/team/ignored"))
    await site.mount.perform(SetXattr(ignored, IGNORE, b"ignore", 0, ROOT))
    await site.mount.commit()
    for path, shard, mode in (("heron", 1, 0o755), ("two", 2, 0o755), ("ignored/x", 2, 0o755)):
        await volume_of(rig, ANN, f"/team/{path}", shard, mode)
    await volume_of(rig, BOB, "/team/closed", 2, 0o700)
    for folder in ("", "/heron", "/two", "/ignored/x", "/closed"):
        await site.put(ANN, f"/team{folder}/a.txt", b"a heron")
    await site.put(ANN, "/team/two/heron.txt")
    await site.mount.commit()

    async def found() -> tuple[list[str], bool, bool]:
        answer = await ann.good("GET", f"search?q=heron&under={above}")
        paths = [one["path"].removeprefix("/team/") for one in answer["files"]]
        return sorted(paths[:2]) + sorted(paths[2:]), answer["complete"], "in_contents" in answer

    assert await found() == (["heron", "two/heron.txt"], True, False)
    walked = await all_pages(ann, "path", under=above, limit=2)
    inside = ["a.txt", "closed", "heron", "heron/a.txt", "two", "two/a.txt", "two/heron.txt"]
    assert walked == [f"/team/{one}" for one in inside]
    for shard in range(3):
        (directory := rig.directory / f"index-{shard}").mkdir()
        wanted = process.Wanted(Embedded(str(directory)), f"search-{shard}:7020", shard=shard)

        async def main(env, task_status=trio.TASK_STATUS_IGNORED, wanted=wanted) -> None:
            settings = rig.home.client_config()
            await process.run(env, settings, wanted, trio.Event(), task_status=task_status)

        await rig.world.start(f"search-{shard}", main)
    await rig.clock.sleep(10)
    everything = ["heron", "two/heron.txt", "a.txt", "heron/a.txt", "two/a.txt"]
    assert await found() == (everything, True, True)
    assert await all_pages(ann, "path", under=above, limit=2) == walked
    by_word = await all_pages(ann, "path", under=above, q="heron", limit=1)
    assert by_word == sorted(f"/team/{one}" for one in everything)
    await rename(rig, ignored, b"x", int(above), b"x")
    await rig.clock.sleep(10)
    assert await found() == ([*everything, "x/a.txt"], True, True)
    sim_shards.stop(rig.shards[1])
    await rig.clock.sleep(10)
    refused = await ann.ask("GET", find(under=above))
    assert (refused.status, "would be missing" in refused.json["message"]) == (503, True)
    paths, is_complete, _ = await found()
    assert ({*paths}, is_complete) == ({"two/heron.txt", "a.txt", "two/a.txt", "x/a.txt"}, False)
    for shard in range(3):
        rig.world.crash(f"search-{shard}")


@case(logs=AWAY)
async def test_the_audit_trail_has_all_shards_with_their_whole_paths(rig: Rig):
    site = await site_on(rig)
    users = [await site.user(one) for one in (ANN, EVE, BOB)]
    homes = [
        int(await id_at(user, one.home)) for user, one in zip(users, (ANN, EVE, BOB), strict=True)
    ]

    async def audited(name: str, *folders: int) -> list[tuple[str, str]]:
        await audit_settings.change(rig.client, AuditSettings(True, folders, reads=True))
        await rig.clock.sleep(2)
        assert "SHARD_DIFFERS" not in await rig.problems()
        for user in users:
            await user.good("PUT", f"/dav/{name}", b"1")
            await user.good("GET", f"/dav/{name}")
        found = await audit_trail.records(rig.client)
        return [(one.action, one.path) for one in found if one.path.endswith(name)]

    def both(name: str, *accounts) -> list[tuple[str, str]]:
        return [(do, f"{one.home}/{name}") for one in accounts for do in ("save", "read")]

    assert await audited("all") == both("all", ANN, EVE, BOB)
    assert await audited("far", homes[0]) == both("far", ANN)
    assert await audited("near", homes[1]) == both("near", EVE)
    assert await audited("wide", rig.above) == both("wide", ANN, BOB)
    assert len(await audit_trail.records(rig.client, path="/bob")) == 4
    other = await rig.client.client_in(2)
    await other.cluster_call(AuditSettings(), may_last=True)
    assert "SHARD_DIFFERS" in await rig.problems()
    await shard_settings.copy(rig.client.first_client, other)
    await volumes.detach(rig, b"/ann")
    await users[2].good("DELETE", "/dav/all")
    found = await audit_trail.records(rig.client)
    assert (found[-1].action, found[-1].path, found[-1].shard) == ("delete", "/bob/all", 2)
    assert all(one.path.startswith("shard 1:/ann-") for one in found if one.shard == 1)


@case()
async def test_opening_a_folder_above_a_volume_does_not_open_its_trash(rig: Rig):
    site = await site_on(rig)
    ann, bob = await site.user(ANN), TrashCan(site.mount, BOB.credentials)
    above = int(await site.folder(ANN, "/above", 0o700))
    await site.mount.commit()
    await volume_of(rig, ANN, "/above/volume", 1)
    for name in ("earlier", "later"):
        await site.put(ANN, f"/above/volume/{name}", b"text")
        await ann.good("DELETE", f"content/above/volume/{name}")
        await site.scene.clock.sleep(3)
        await site.mount.perform(SetAttributes(above, ROOT, mode=0o755))
        await site.mount.commit()
    seen = [one.path async for one in bob.below(b"/above/volume", recursive=False)]
    assert seen == [b"/above/volume/later"]
    [earlier] = await TrashCan(site.mount, ANN.credentials).versions(b"/above/volume/earlier")
    shown = ShowLost(earlier.directory, earlier.lost.name, earlier.lost.id, BOB.credentials)
    with pytest.raises(Failure):
        await site.mount.cluster_call(shown)
