"""Random histories that end with an erasure during faults.

Each name has its directory's number, and each file's contents have a number of their own, so a
search finds them. `run_seed` checks, without the erasure's own code:

- All that no snapshot has lost reads as before, and an inode leaves all snapshots or none.
- What is lost has been below the path, and has no name elsewhere now.
- What is still at the path in some snapshot is reported, and the present has nothing there.
- Files that share a chunk with a lost one are reported.
- No server's file has names or contents that only lost inodes have had.
"""

import random
import re
import stat
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import trio

from dfs.client import classes
from dfs.client.trash import TrashCan
from dfs.errors import Code, Failure, ignoring
from dfs.messages.common import ROOT
from dfs.messages.erasure import Outcome, Place, Reason
from dfs.messages.feed import Changed, GetChanges
from dfs.messages.identities import AssignIdentity
from dfs.messages.operations import Keep, SetXattr
from dfs.messages.trash import How
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Extent, Inode, key_number
from dfs.rules.namespace.saves import GAP_NS
from master.erasure.names import prefixed
from master.raft import RaftNode
from master.state import trash
from master.state.erasure import commands
from master.tables import SETTINGS
from tests.erasure.rig import Site, Tree, marked, play, tree_of
from tests.mirror import sites as two_sites
from tests.mirror.rules.common import mirrored
from tests.simulation.cluster import Knobs
from tests.simulation.taps import Taps
from tests.support.sim_recovery import make_dump

PATH = b"/top/case"
FIXED = b"/top", PATH, b"/side"
NAME, CONTENT = re.compile(rb"N\d+x\dZ"), re.compile(rb"CONTENT\d+Z")


def is_below(path: bytes, top: bytes = PATH) -> bool:
    return (path + b"/").startswith(top + b"/")


def is_directory(entry) -> bool:
    return stat.S_ISDIR(Inode.mode_of(entry[1][0]))


class History:
    """What users do, and what the test remembers of it."""

    def __init__(self, site: Site, chance: random.Random) -> None:
        self.s, self.chance = site, chance
        self.contents = defaultdict(set)  # by inode: the markers that it has had
        self.children = defaultdict(set)  # by directory: the inodes that it has had; by file, too
        self.names = defaultdict(set)  # by directory
        self.removals = defaultdict(list)  # by directory and name: the inodes, each with the time
        self.tops = set()  # the inodes that have had the path's last name
        self.snapshots: list[bytes] = []
        self.removed: list[bytes] = []
        self.count = 0
        self.tree: Tree = {}

    async def look(self) -> None:
        await self.s.client.commit()
        before, tree = self.tree, tree_of(self.s.tables)
        self.tree = tree
        for path, (inode, _) in tree.items():
            if path in before:  # it follows its successor as a version
                self.children[inode].add(before[path][0])
            if path:
                folder, _, name = path.rpartition(b"/")
                self.children[tree[folder][0]].add(inode)
                self.names[tree[folder][0]].add(name)
                self.children[inode] |= self.just_removed(inode, (tree[folder][0], name))
                if name == b"case":
                    self.tops.add(inode)

    def just_removed(self, inode: int, place: tuple[int, bytes]) -> set[int]:
        """Return what was removed there when this inode was created: a save, as git does it."""
        born_ns = find_inode(self.s.tables, inode).btime_ns
        return {one for one, at_ns in self.removals[place] if abs(born_ns - at_ns) <= GAP_NS}

    async def remove(self, path: bytes, *, to_trash: bool) -> None:
        await self.s.remove(path, to_trash=to_trash)
        self.removed.append(path)
        if not to_trash and not is_directory(self.tree[path]):
            folder, _, name = path.rpartition(b"/")
            removal = self.tree[path][0], self.s.clock.wall_ns()
            self.removals[self.tree[folder][0], name].append(removal)

    def pick(self, *, directory: bool | None = None) -> bytes:
        kinds = (True, False) if directory is None else (directory,)
        paths = [path for path, entry in self.tree.items() if is_directory(entry) in kinds]
        inside = [path for path in paths if is_below(path)]
        return self.chance.choice((self.chance.random() < 0.5 and inside) or paths or [b"/none"])

    def spared(self, path: bytes) -> bytes:
        """Mostly return b"" for the path and its parent, or there would be little to erase."""
        return b"" if path in FIXED and self.chance.random() < 0.85 else path

    def new_path(self) -> bytes:
        missing = [path for path in FIXED if path not in self.tree]
        if missing and self.chance.random() < 0.5:
            return missing[0]
        folder = self.pick(directory=True)
        return folder + b"/N%dx%dZ" % (self.tree[folder][0], self.chance.randrange(4))

    def new_file_path(self) -> bytes:
        while (path := self.new_path()) == FIXED[0]:
            pass
        return path

    async def write(self, path: bytes, offset: int = 0) -> None:
        self.count += 1
        marker = b"CONTENT%dZ" % self.count
        data = marked(marker, self.count, self.chance.choice((10, 10, 70_000, 140_000)))
        self.contents[await self.s.write(path, data, offset)].add(marker)

    async def act(self) -> None:
        s, chance = self.s, self.chance
        keep = chance.choice((Keep.BY_AGE, Keep.ALONE))
        match chance.choice(ACTIONS):
            case "write":
                await self.write(self.new_file_path())
            case "mkdir":
                await s.mkdir(self.new_path())
            case "overwrite":
                await self.write(self.pick(directory=False), chance.choice((0, 70_000)))
            case "empty":
                await s.change(path := self.pick(directory=False), size_bytes=0)
                await self.write(path)
            case "save":
                await self.write(temporary := (path := self.pick(directory=False)) + b".tmp")
                await self.look()
                await s.move(temporary, path, keep)
            case "move" if path := self.spared(self.pick()):
                await s.move(path, self.new_path(), keep)
            case "link":
                await s.link(self.pick(directory=False), self.new_path())
            case "clone":
                await self.clone(self.pick(directory=False), self.new_path())
            case "remove" if top := self.spared(self.pick(directory=chance.random() < 0.2)):
                for path in sorted((one for one in self.tree if is_below(one, top)), reverse=True):
                    await self.remove(path, to_trash=bool(keep))
            case "restore" if self.removed:
                await self.restore(chance.choice(self.removed))
            case "label" if path := self.pick():
                await s.client.perform(
                    SetXattr(await s.inode(path), b"user.a", b"%d" % self.count, 0, ROOT)
                )
            case "identify":
                path = self.pick(directory=False)
                await s.client.cluster_call(
                    AssignIdentity(await s.inode(path), (await s.place(path))[0])
                )
            case "snapshot":
                self.count += 1
                await s.snapshot(name := b"s%d" % self.count)
                self.snapshots.append(name)
            case "drop" if self.snapshots:
                await s.drop_snapshot(self.snapshots.pop(chance.randrange(len(self.snapshots))))
            case "wait":
                await s.clock.sleep(chance.choice((0.5, 3, 6)))

    async def restore(self, path: bytes) -> None:
        """The earlier contents of an emptied file may come back as a file of their own."""
        can = TrashCan(self.s.client, ROOT)
        for found in (await can.versions(path))[:1]:
            await can.bring_back(found)
            row = find_inode(self.s.tables, found.lost.inode)
            if found.lost.how == How.EMPTIED and row is not None and row.nlink:
                self.contents[row.number].update(self.contents[found.directory])

    async def clone(self, old: bytes, new: bytes) -> None:
        inode = await self.s.inode(old)
        if new not in self.tree and find_inode(self.s.tables, inode).extents:
            self.contents[await self.s.clone(old, new)].update(self.contents[inode])

    async def go_on(self, steps: int) -> None:
        for _ in range(steps):
            await self.look()
            with ignoring(Code.ERRNO):
                await self.act()
        await self.look()

    def ever_inside(self) -> set[int]:
        found, waiting = set(), list(self.tops)
        while waiting:
            if (inode := waiting.pop()) not in found:
                found.add(inode)
                waiting += self.children[inode]
        return found


ACTIONS = (
    *["write"] * 6, *["mkdir"] * 4, *["move"] * 5, *["remove"] * 3, *["snapshot"] * 3,
    *("overwrite", "empty", "save", "save", "link", "clone", "restore", "label", "identify"),
    *("drop", "wait"),
)  # fmt: skip


def in_trash(tables) -> dict[bytes, trash.Lost]:
    found = tables.scan(SETTINGS, *prefixed(trash.NAMES))
    return {at[len(trash.NAMES) :]: trash.Lost.decode(value) for at, value in found}


def inodes_in(trees: dict[bytes, Tree]) -> set[int]:
    return {inode for tree in trees.values() for inode, _ in tree.values()}


def chunks_in(trees: dict[bytes, Tree]) -> set[tuple[int, int]]:
    """Return inode and handle of all extents."""
    files = (one for tree in trees.values() for one in tree.values())
    return {(inode, Extent.decode(row).handle) for inode, rows in files for _, row in rows[1][2]}


async def erase_during_faults(
    s: Site, chance: random.Random, taps: Taps, names: list[bytes]
) -> None:
    """Masters die around its commands, and a chunkserver at any time. Snapshots come and go."""
    world, kills = s.world, chance.randrange(5)

    def queue(original, raft: RaftNode, command):
        nonlocal kills
        if type(command).__module__ == commands.__name__ and kills and chance.random() < 0.15:
            kills -= 1
            victim = raft.id if chance.random() < 0.8 else chance.choice(list(s.cluster.masters))
            if world.is_alive(node := f"master-{victim}"):
                world.crash_at_step(node, chance.randint(1, 12), power_loss=chance.random() < 0.5)
        return original(raft, command)

    async def restart_the_dead() -> None:
        while True:
            await s.clock.sleep(chance.uniform(0.5, 4))
            for node in (*(f"master-{n}" for n in s.cluster.masters), "chunkserver-1"):
                if not world.is_alive(node):
                    world.restart(node)

    async def change_snapshots() -> None:
        for number in range(chance.randrange(3)):
            await s.clock.sleep(chance.expovariate(5))
            with suppress(Failure):  # a leader has died
                if names and chance.random() < 0.6:
                    await s.drop_snapshot(names.pop(chance.randrange(len(names))))
                else:
                    await s.snapshot(b"during-%d" % number)

    taps.around(RaftNode, "_queue", queue)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(restart_the_dead)
        await s.begin(PATH)
        nursery.start_soon(change_snapshots)
        if chance.random() < 0.3:
            await s.clock.sleep(chance.uniform(0, 8))
            world.crash("chunkserver-1", power_loss=False)
        await s.finish(timeout_s=400)
        kills = 0
        await s.clock.sleep(5)
        nursery.cancel_scope.cancel()
    assert await s.cluster.until_redundant(120)


def kept_in(report) -> tuple[set[int], set[int]]:
    """Return the kept inodes, and those of them that are only directories in snapshots."""
    shells = {one.inode for one in report.kept if one.reason == Reason.DIRECTORY}
    return {one.inode for one in report.kept}, shells


def check_trees(history: History, before, after, kept: set[int], shells: set[int]) -> set[int]:
    """Return the inodes that have left all trees."""
    lost = inodes_in(before) - inodes_in(after)
    assert lost <= history.ever_inside()
    erased_chunks = {handle for inode, handle in chunks_in(before) if inode in lost}
    assert {inode for inode, handle in chunks_in(after) if handle in erased_chunks} <= kept
    assert not [path for path in after[b""] if is_below(path)]
    for path, (inode, _) in before[b""].items():
        assert is_below(path) or after[b""][path][0] == inode, path
        if not is_below(path) and not is_directory(after[b""][path]) and inode not in kept:
            assert after[b""][path] == before[b""][path], path
    for name in before.keys() - {b""}:
        assert after[name] == {
            path: one for path, one in before[name].items() if one[0] not in lost
        }
    for name in after:
        for path in filter(is_below, after[name]):
            above = [one for other, (one, _) in after[name].items() if is_below(path, other)]
            assert after[name][path][0] in kept or kept.intersection(above) - shells, (name, path)
    return lost


def check_files(s: Site, history: History, lost: set[int], after) -> None:
    tables, everything = s.tables, b"\0".join(s.files().values())
    in_use = {name for tree in after.values() for path in tree for name in NAME.findall(path)}
    assert not [inode for inode in lost if find_inode(tables, inode)]
    assert not [at for at, one in in_trash(tables).items() if {key_number(at), one.inode} & lost]
    names = {one for inode in lost for name in history.names[inode] for one in NAME.findall(name)}
    assert not (names - in_use).intersection(NAME.findall(everything))
    others = (markers for inode, markers in history.contents.items() if inode not in lost)
    spared = set().union(*others)  # of clones, which `check_trees` wants reported while they share
    markers = {marker for inode in lost for marker in history.contents[inode]}
    assert not (markers - spared).intersection(CONTENT.findall(everything))


def run_seed(directory: Path, seed: int) -> None:
    chance = random.Random(seed)
    knobs = Knobs(raft_pace=2.0, reap_batch=chance.choice((2, 8, 256)))

    async def scene(s: Site) -> None:
        if chance.random() < 0.5:
            await s.client.cluster_call(GetChanges(), Changed)
        history = History(s, chance)
        await s.mkdir(*FIXED)
        await history.go_on(chance.randint(30, 120))
        if chance.random() < 0.4:
            await classes.freeze(s.client)
            await classes.apply(s.client, None)
        if chance.random() < 0.5:
            await make_dump(s.cluster)
        before, records = await s.trees(), in_trash(s.tables)
        with Taps() as taps:
            await erase_during_faults(s, chance, taps, history.snapshots)
        report, after = await s.report(), await s.trees()
        before = {name: tree for name, tree in before.items() if name in after}
        kept, shells = kept_in(report)
        assert ((await s.outcomes())[Place.OTHER_FILES] == Outcome.KEPT) == bool(kept)
        lost = check_trees(history, before, after, kept, shells)
        # What is kept for the full time cannot have expired.
        purged = {
            one.inode
            for at, one in records.items()
            if one.is_alone and not trash.find(s.tables, at)
        }
        freed = {one for one in purged - inodes_in(after) if one and not find_inode(s.tables, one)}
        assert freed <= history.ever_inside()
        lost |= freed
        check_files(s, history, lost, after)

    play(directory, scene, seed=seed, masters=chance.choice((1, 3, 3)), knobs=knobs)


def run_seed_with_mirror(directory: Path, seed: int) -> None:
    """The mirror has snapshots of its own, and its link may be down when the erasure begins."""
    chance = random.Random(seed)

    async def scene(sites: two_sites.Sites) -> None:
        await mirrored(sites)
        async with sites.a.client() as at_source, sites.b.client() as at_mirror:
            a, b = Site(sites.a.cluster, at_source, "a-"), Site(sites.b.cluster, at_mirror, "b-")
            history = History(a, chance)
            await a.mkdir(*FIXED)
            for number in range(3):
                await history.go_on(chance.randint(10, 30))
                await sites.until_current()
                await b.snapshot(b"own-%d" % number)
            if is_cut := chance.random() < 0.5:
                sites.cut_link()
            await history.go_on(chance.randint(0, 20))
            before = {a: await a.trees()}
            await a.begin(PATH)
            if is_cut:
                await a.clock.sleep(chance.choice((3, 80)))
                sites.mend_link()
            await a.finish(but=(Place.MIRROR,))
            await sites.must_be_equal()
            before[b] = await b.trees()
            await b.erase(PATH)
            await a.finish()
            for site in (a, b):
                report, after = await site.report(), await site.trees()
                kept, shells = kept_in(report)
                same = {name: tree for name, tree in before[site].items() if name in after}
                for trees in (same, after):
                    for tree in trees.values():
                        for path in [one for one in tree if one.startswith(b"/.dfs-s3")]:
                            del tree[path]
                lost = check_trees(history, same, after, kept, shells)
                check_files(site, history, lost - shells, after)  # hidden marks may have these
                await site.must_be_sound()
            await sites.must_be_equal()

    two_sites.play(directory, scene, seed=seed, knobs=Knobs(raft_pace=3.0), chunkservers=3)
