"""The status names conflicts, refusals and work that cannot end, and long transfers get there."""

from functools import partial
from random import Random

from dfs.messages.common import ROOT
from dfs.messages.operations import SetQuota
from dfs.remote.drive import scanner
from dfs.remote.drive.restless import KEEPS_CHANGING
from tests.drive.devices import chmod, in_turn, on_drives, plain, reasons, two_devices
from tests.gateway.web.site import ANN

LARGE = Random(2).randbytes(1 << 20)


@on_drives
async def test_a_conflict_keeps_the_name_and_is_listed_everywhere_until_resolved(drives):
    one, two = await two_devices(drives, {"a.db": b"base"})
    await chmod(drives, "a.db", 0o600)
    one.write("a.db", LARGE)
    two.write("a.db", b"mine")
    await one.sync()

    def program_finds_its_file() -> None:
        assert two.inode("a.db") is not None

    two.meanwhile = program_finds_its_file
    (copy,) = (await two.sync()).conflicts
    assert (await one.sync()).conflicts == [copy]
    assert plain(one.files()) == {"a.db": LARGE, "a (conflict, pc2).db": b"mine"}
    assert one.inode(copy.decode()).mode == 0o600
    one.move(copy.decode(), "a.db")
    assert [(await device.sync()).conflicts for device in (one, two)] == [[], []]
    assert two.files() == {"a.db": b"mine"}


@on_drives
async def test_what_git_packs_is_no_mass_removal_but_a_removed_repository_is(drives):
    loose = {f".git/objects/0/{n}": b"%d" % n for n in range(50)}
    kept = {f".git/hooks/{n}": b"" for n in range(20)} | {".git/HEAD": b"ref"}
    one, two = await two_devices(drives, loose | kept | {".git/refs/main": b"old"})
    one.remove(".git/objects/0")
    one.remove(".git/refs/main")
    await in_turn(one, two)
    assert two.files() == kept
    one.remove(".git")
    assert (await one.sync("incomplete")).held == [0, len(kept)]


@on_drives
async def test_what_desktops_leave_goes_with_its_folder(drives):
    one, two = await two_devices(drives, {"a/b/f": b"f"})
    await drives.site.put(ANN, "/ann/a/Thumbs.db", b"x")
    await drives.site.mount.commit()
    two.write("a/b/.DS_Store", b"x")
    one.remove("a")
    await in_turn(one, two)
    assert await drives.tree() == two.folder.tree() == {}


@on_drives
async def test_refusals_name_their_cause_and_small_files_pass_a_proxy(drives):
    device = await drives.device()
    inode = int(await drives.site.folder(ANN, "/ann/full"))
    await drives.site.mount.perform(SetQuota(inode, 0, 1, 0, ROOT))
    device.link.body_max_bytes = 10_000
    for number in range(8):
        device.write(f"photo{number}", LARGE[:3000])
    device.write("medium", LARGE[:20_000])
    device.write("large", LARGE)
    device.write("full/more", b"more")
    named = reasons(await device.sync("incomplete"))
    assert named.keys() == device.files().keys() - (await drives.files()).keys()
    assert "quota" in named.pop("full/more")
    assert {path: "proxy" in why for path, why in named.items()} == {"medium": True, "large": True}


@on_drives
async def test_a_download_goes_on_after_a_restart_unless_its_part_is_damaged(drives):
    await drives.site.put(ANN, "/ann/film", film := LARGE * 5)
    await drives.site.mount.commit()
    for is_damaged in (False, True):
        device = await drives.device()

        def kill_at_second_piece(route, body, device=device) -> None:
            if device.link.routes.count("/sync/read") == 2 and route == "/sync/read":
                device.kill()

        device.link.on_request = kill_at_second_piece
        assert await device.run(once=True) is None
        (part,) = device.inode(".dfs/staging").entries.values()
        part.data = part.data[::-1] if is_damaged else part.data
        await device.sync()
        assert device.files() == {"film": film}
        assert (device.link.received_bytes > 1.1 * len(film)) == is_damaged
        assert not device.inode(".dfs/staging").entries


@on_drives
async def test_a_file_that_outruns_its_upload_arrives_whole_and_is_reported(drives):
    device = await drives.device()
    device.link.fate = lambda route: (2.0 if route.endswith(("/0", "/piece")) else 0.001, "")
    drives.nursery.start_soon(partial(device.run, once=False))
    versions, said = [], set()
    for number in range(8):
        versions.append(b"%d" % number + LARGE)
        device.write("mailbox", versions[-1])
        await drives.clock.sleep(0.7)
        said.add(reasons(device.engine.status())["mailbox"])
    assert (await drives.files())["mailbox"] in versions
    assert KEEPS_CHANGING in said
    await drives.clock.sleep(6)
    assert (device.engine.status().phase, await drives.files()) == ("synced", device.files())


@on_drives
async def test_a_log_that_never_rests_is_the_only_name_in_the_status(drives):
    device, _ = await two_devices(drives, {"log": b"", "other": b"1"})
    drives.nursery.start_soon(partial(device.run, once=False))
    for number in range(int(scanner.POSTPONED_MAX_S + 2) * 20):
        device.write("log", b"line\n" * number)
        await drives.clock.sleep(0.05)
    status = device.engine.status()
    assert (status.phase, status.is_exhaustive) == ("incomplete", True)
    assert reasons(status) == {"log": KEEPS_CHANGING}
    assert (await drives.files())["log"]


@on_drives
async def test_an_edit_reaches_both_names_of_a_hard_link(drives):
    device, _ = await two_devices(drives, {"a/one": b"old"})
    device.folder.link(*device.place("b/two"), device.inode("a/one"))
    device.inode("a/one").links = 2
    drives.nursery.start_soon(partial(device.run, once=False))
    await drives.clock.sleep(5)
    device.folder.on_event = lambda path: path != b"b/two" and device.engine.hint([path])
    device.write("a/one", b"new")
    await drives.clock.sleep(1)
    assert await drives.files() == {"a/one": b"new", "b/two": b"new"}


@on_drives
async def test_a_name_that_is_listed_but_not_found_is_not_removed(drives):
    device, _ = await two_devices(drives, files := {"long": b"f", "longer/g": b"g"})
    stats = device.folder.stats
    device.folder.stats = lambda at, names: stats(at, [n.replace(b"long", b"?") for n in names])
    named = reasons(await device.sync("incomplete"))
    assert named == dict.fromkeys(("long", "longer"), scanner.UNREACHABLE)
    assert await drives.files() == files


@on_drives
async def test_a_link_that_breaks_after_uploads_announces_no_removals(drives):
    device, files = await drives.device(), {f"{n}": b"%d" % n for n in range(30)}
    device.write("edited", b"old")
    await device.sync()
    for path, data in (files | {"edited": b"new"}).items():
        device.write(path, data)
    routes, usual = device.link.routes, device.link.fate
    routes.clear()
    device.link.fate = lambda route: (0.001, "request" * ("/sync/batch" in routes))
    for _ in range(2):  # also after a restart
        status = await device.sync("offline")
        assert (status.held, set(reasons(status).values())) == ([0, 0], {"is being looked at"})
    device.link.fate = usual
    await device.sync()
    assert device.files() == await drives.files() == files | {"edited": b"new"}
