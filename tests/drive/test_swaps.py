"""Files and folders take each other's names across the borders of shares (D17).

A cycle lists paths of the cluster. Each moves to the next one, and those that end with a slash are
folders with one file. A file's data is its first path.
"""

import pytest

from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.remote.drive.mass_removals import FILES_MIN
from dfs.remote.drive.real.settings import Order, Own
from tests.drive.devices import reasons
from tests.drive.virtual_laptop import with_laptop
from tests.files.access_methods import stat as find
from tests.gateway.web.site import ANN, BOB

CYCLES = {
    "files": ("/ann/a.txt", "/team/a.txt"),
    "folders": ("/ann/b/", "/team/b/"),
    "file and folder": ("/ann/c", "/team/c/"),
    "folder and file": ("/ann/d/", "/team/e"),
    "three engines": ("/ann/f", "/team/g/", "/other/h"),
    "twice across": ("/ann/i", "/team/i", "/ann/j", "/team/j"),
    "partly within": ("/ann/k", "/ann/l", "/team/k", "/team/l"),
    "folders partly within": ("/ann/m/", "/ann/n/", "/team/m/", "/team/n/"),
    "longest names": ("/ann/" + "o" * 255, "/team/" + "\xe9" * 127),
}


def file_of(path):
    return f"{path}inner" if path.endswith("/") else path


def moves_of(cycle):
    pairs = zip(cycle, (*cycle[1:], cycle[0]), strict=True)
    return {old: new.rstrip("/") + "/" * old.endswith("/") for old, new in pairs}


async def synced(laptop):
    statuses = await laptop.sync()
    assert {one.phase for one in statuses.values()} == {"synced"}, statuses


async def create(laptop, paths):
    for path in paths:
        file = laptop.local(file_of(path))
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(path.encode())
    await synced(laptop)


def move_at_once(laptop, moves):
    outside = laptop.local("/ann").parent
    taken = [laptop.local(old).rename(outside / f"taken {n}") for n, old in enumerate(moves)]
    for one, new in zip(taken, moves.values(), strict=True):
        one.rename(laptop.local(new))


async def at_cluster(laptop):
    """Return the data by path, with None for folders."""
    found = {}
    for top in laptop.folders:
        tree = await laptop.drives.tree((await find(laptop.site, f"/{top}")).inode)
        for path, data in tree.items():
            found[f"/{top}/{path.decode()}" + "/" * (data is None)] = data and data.decode()
    return found


def after(moves):
    return dict.fromkeys(moves.values()) | {file_of(new): old for old, new in moves.items()}


async def id_of(laptop, path):
    return (await find(laptop.site, path.rstrip("/"))).inode


@pytest.mark.long_except("folders-killed", "files-killed")
@pytest.mark.parametrize(
    ("name", "client"),
    [("all", "once"), ("all", "running"), *((name, "killed") for name in ("all", *CYCLES))],
)
def test_a_cycle_removes_nothing_before_it_has_arrived(tmp_path, name, client):
    cycles = CYCLES.values() if name == "all" else [CYCLES[name]]
    moves = {old: new for cycle in cycles for old, new in moves_of(cycle).items()}

    async def work(laptop):
        async def check():
            # Several engines go on meanwhile, so one listing may miss a file in both places.
            missing = moves.keys() - (await at_cluster(laptop)).values()
            if missing and client == "running":
                missing -= set((await at_cluster(laptop)).values())
            assert missing == set()
            if client == "killed":
                laptop.kill()

        await laptop.join_team("other")
        await create(laptop, moves)
        links = {}
        for old, new in moves.items():
            route = f"files/{await id_of(laptop, old)}/share"
            [link] = (await laptop.ann.good("POST", route, {"link": True}))["shares"]
            links[link["share_id"]] = new.rstrip("/")
        move_at_once(laptop, moves)
        laptop.after_batch = check
        if client == "running":
            await laptop.run(40)
        else:
            for _ in range(100):
                if await laptop.sync():
                    break
        assert await at_cluster(laptop) == after(moves)
        await synced(laptop)
        given = (await laptop.ann.good("GET", "shares"))["given"]
        assert {one["share_id"]: one["file"]["path"] for one in given} == links

    with_laptop(tmp_path, work)


def test_what_is_private_stays_so_under_the_name_of_a_teams_file(tmp_path):
    moves = moves_of(CYCLES["files"]) | moves_of(CYCLES["folders"])

    async def work(laptop):
        laptop.local("/ann/a.txt").touch(0o600)
        laptop.local("/ann/b").mkdir(0o700)
        await create(laptop, moves)
        move_at_once(laptop, moves)
        laptop.folders = dict(reversed(laptop.folders.items()))  # the team's engine begins
        await synced(laptop)
        assert await at_cluster(laptop) == after(moves)
        bob = await laptop.site.user(BOB)
        for name, status in (("a.txt", 403), ("b/inner", 404)):
            assert (await bob.ask("GET", f"content/team/{name}")).status == status

    with_laptop(tmp_path, work)


def test_a_file_that_cannot_make_way_is_reported_and_nothing_is_lost(tmp_path):
    moves = moves_of(CYCLES["files"])

    async def work(laptop):
        site, team = laptop.site, await id_of(laptop, "/team")
        await site.put(ANN, "/ann/a.txt", b"/ann/a.txt")
        await site.put(BOB, "/team/a.txt", b"/team/a.txt")
        await site.mount.perform(SetAttributes(await id_of(laptop, "/team/a.txt"), ROOT, 0o666))
        await site.mount.perform(SetAttributes(team, ROOT, mode=0o3770))
        await synced(laptop)
        move_at_once(laptop, moves)
        assert "you may not" in reasons((await laptop.sync())["team"])["a.txt"]
        assert set((await at_cluster(laptop)).values()) == moves.keys()
        await site.mount.perform(SetAttributes(team, ROOT, mode=0o2770))
        await synced(laptop)
        assert await at_cluster(laptop) == after(moves)

    with_laptop(tmp_path, work)


def test_many_swaps_need_one_confirmation(tmp_path):
    cycles = [(f"/ann/{number}", f"/team/{number}") for number in range(FILES_MIN)]
    moves = {old: new for cycle in cycles for old, new in moves_of(cycle).items()}

    async def work(laptop):
        await create(laptop, moves)
        move_at_once(laptop, moves)
        held = (await laptop.sync())["team"].held
        assert await at_cluster(laptop) == {path: path for path in moves}
        Own(str(laptop.local("/team"))).give(Order("confirm", held))
        await synced(laptop)
        assert await at_cluster(laptop) == after(moves)

    with_laptop(tmp_path, work)
