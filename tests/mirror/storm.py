"""One seed of two sites: random changes at the source, faults at both, and changes of role.

`Landings` checks the rows after each landing. Here the bytes are checked: each snapshot that a
person takes at the source has to read the same at the mirror, and so does the end.
"""

import errno
import random
import stat
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import trio
from msgspec.structs import replace

from dfs.client import Client, snapshots
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES, ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes
from dfs.messages.mirror import Demote, Depth, Promote, Role, RowPage, Verify
from dfs.mirror import chunks, process, pulling
from dfs.mirror.protocol import Bytes
from dfs.mirror.serving import Serving
from dfs.rules.namespace.records import key
from dfs.rules.namespace.site_rows import position
from dfs.rules.namespace.tables import INODES
from master.chunks import reports
from master.mirror import follower, reading, source
from master.state.mirror import records
from master.state.mirror.commands import PutMark
from tests.mirror.sites import MIB, SimSite, Sites, play
from tests.simulation.cluster import Knobs
from tests.simulation.taps import Taps
from tests.simulation.violations import Violation

NAMES = [b"a", b"b", b"c", b"d", b"e", b"f"]
SNAPSHOTS_COMPARED = 3  # at each check
LENGTHS = (1, 700, 20_000, 70_000, 200_000)


class Changes:
    """Random changes through one client. Most refusals are as good as a success."""

    def __init__(self, client: Client, chance: random.Random) -> None:
        self._client, self._chance = client, chance
        self._kinds = [
            *[self._write] * 5,
            *[self._mkdir, self._remove, self._rename] * 2,
            *(self._truncate, self._link, self._symlink, self._xattr, self._clone, self._quota),
        ]

    async def one(self) -> None:
        with suppress(Failure):
            await self._chance.choice(self._kinds)(*await self._place())

    async def _place(self) -> tuple[int, bytes, Attributes | None]:
        """Return a directory, a name in it, and what has that name."""
        folder = self._client.root_inode
        while True:
            name, found = self._chance.choice(NAMES), None
            with suppress(Failure):
                found = await self._client.lookup(folder, name)
            if not (found and stat.S_ISDIR(found.mode) and self._chance.random() < 0.7):
                return folder, name, found
            folder = found.inode

    async def _open(self, folder: int, name: bytes, found: Attributes | None) -> Any:
        if found and not stat.S_ISREG(found.mode):
            raise Failure(Code.ERRNO, "no file", errno=errno.EISDIR)
        return await self._client.create_file(ops.Create(folder, name, 0o644, False, ROOT))

    def _offset(self) -> int:
        spot = self._chance.choice((0, 0, 0, 0, CHUNK_BYTES - MIB))
        return spot + self._chance.choice((0, 0, 100, 65_536, 150_000, MIB - 30_000))

    async def _write(self, *place: Any) -> None:
        file = await self._open(*place)
        try:
            await file.write(self._offset(), self._chance.randbytes(self._chance.choice(LENGTHS)))
            if self._chance.random() < 0.3:
                await file.sync()
        finally:
            await file.close()

    async def _clone(self, *place: Any) -> None:
        source = await self._open(*place)
        try:
            target = await self._open(*await self._place())
            try:
                await target.clone(source, 0, 0, 2 * CHUNK_BYTES)
            finally:
                await target.close()
        finally:
            await source.close()

    async def _truncate(self, _folder: int, _name: bytes, found: Attributes | None) -> None:
        if found:
            await self._client.perform(
                ops.SetAttributes(found.inode, ROOT, size_bytes=self._offset())
            )

    async def _mkdir(self, folder: int, name: bytes, _: object) -> None:
        await self._client.perform(ops.MakeDirectory(folder, name, 0o755, ROOT))

    async def _remove(self, folder: int, name: bytes, found: Attributes | None) -> None:
        is_tree = found and stat.S_ISDIR(found.mode)
        await self._client.perform(
            (ops.RemoveDirectory if is_tree else ops.Unlink)(folder, name, ROOT)
        )

    async def _rename(self, folder: int, name: bytes, _: object) -> None:
        to_folder, to_name, found = await self._place()
        flags = ops.RenameFlags.EXCHANGE if found and self._chance.random() < 0.3 else 0
        await self._client.perform(ops.Rename(folder, name, to_folder, to_name, int(flags), ROOT))

    async def _link(self, _folder: int, _name: bytes, found: Attributes | None) -> None:
        if found:
            await self._client.perform(ops.MakeLink(found.inode, *(await self._place())[:2], ROOT))

    async def _symlink(self, folder: int, name: bytes, _: object) -> None:
        await self._client.perform(ops.MakeSymlink(folder, name, b"somewhere", ROOT))

    async def _xattr(self, folder: int, name: bytes, found: Attributes | None) -> None:
        inode, label = found.inode if found else folder, b"user." + name
        if self._chance.random() < 0.3:
            await self._client.perform(ops.RemoveXattr(inode, label, ROOT))
        else:
            await self._client.perform(
                ops.SetXattr(inode, label, self._chance.randbytes(9), 0, ROOT)
            )

    async def _quota(self, folder: int, *_: object) -> None:
        state = self._chance.choice(list(ops.QuotaState))
        files_max = self._chance.choice((0, 50, 1000))
        await self._client.perform(ops.SetQuota(folder, files_max, 0, int(state), ROOT))
        if self._chance.random() < 0.7:
            await self._client.perform(ops.InheritQuota(folder, 0, 10**6))


class Storm:
    """The story of one seed."""

    def __init__(self, sites: Sites, seed: int) -> None:
        self.sites, self.world, self.clock = sites, sites.world, sites.clock
        self.chance = random.Random(seed)
        self.source, self.mirror = sites.a, sites.b
        self.reach = Counter[str]()
        self._clients, self._is_lying = 0, False
        self._compared = set[tuple[bytes, int]]()  # received snapshots
        self._expected = set[bytes]()  # snapshots since the first copy and the last change of roles
        sites.taps.around(Serving, "_rows", self._rows)
        sites.taps.around(Serving, "_blocks", self._blocks)

    def delay_link(self) -> None:
        for first, second in ((self.source, self.mirror), (self.mirror, self.source)):
            self.world.delay_link(first.link, second.link, self.chance.choice((0.001, 0.05)))

    async def run(self) -> None:
        self.delay_link()
        await self._work(self.source, self.chance.choice((0, 5)), has_faults=False)
        await self.mirror.follow()
        for _ in range(2):
            await self._work(self.source, self.chance.uniform(10, 25))
            await self.chance.choice((self.check, self._switch_over, self._disaster))()
        await self._work(self.source, 3, has_faults=False)
        await self.check()
        await self.verify()
        for site in (self.source, self.mirror):
            await self.must_be_tidy(site)

    async def _work(self, site: SimSite, seconds: float, *, has_faults: bool = True) -> None:
        until = self.clock.monotonic() + seconds
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(self._change, site, until)
            if has_faults:
                nursery.start_soon(self.strike_mirror, until, partial(self._crash, self.source))
                nursery.start_soon(self._look_at_the_mirror, until)

    async def _change(self, site: SimSite, until: float) -> None:
        self._clients += 1
        chance = random.Random(self.chance.random())
        async with site.client(f"writer-{self._clients}", hard=True) as client:
            changes = Changes(client, chance)
            while self.clock.monotonic() < until:
                await changes.one()
                if chance.random() < 0.01:
                    await self._take_snapshot(client)
                await self.clock.sleep(chance.choice((0.01, 0.1, 0.5)))

    async def _take_snapshot(self, client: Client) -> None:
        name = b"by-hand-%d" % self.chance.getrandbits(32)
        if self.mirror.cluster.leader() and self.mirror.site.landed:
            self._expected.add(name)
        with suppress(Failure):
            made = await snapshots.create(client, name)
            if self.chance.random() < 0.3:
                await self.clock.sleep(self.chance.random())
                await client.cluster_call(snapshots.RemoveSnapshot(made.snapshot.number))

    async def _look_at_the_mirror(self, until: float) -> None:
        """A client that holds leases there, and tries to write."""
        async with self.mirror.client("looker") as client:
            changes = Changes(client, random.Random(self.chance.random()))
            while self.clock.monotonic() < until:
                await changes.one()
                await self.clock.sleep(0.3)

    async def strike_mirror(self, until: float, *others: Callable[[], Awaitable[None]]) -> None:
        """Faults of the mirror and of the link, and perhaps others, one at a time."""
        crash = partial(self._crash, self.mirror)
        faults = (crash, crash, self._cut_link, self._drop_marks, self._lie, *others)
        while (left_s := until - self.clock.monotonic()) > 0:
            await self.clock.sleep(min(left_s, self.chance.uniform(1, 8)))
            await self.chance.choice(faults)()

    async def _crash(self, site: SimSite) -> None:
        self.reach["mirror.crashes"] += 1
        servers = [site.cluster.leader(), self.chance.choice(list(site.cluster.storing))]
        node = self.chance.choice([*servers, servers[0], site.link]) or site.link
        if self.chance.random() < 0.6:  # aim at a round
            with self.clock.move_on_after(6):
                while not (self.mirror.cluster.leader() and self.mirror.site.round):
                    await self.clock.sleep(0.01)
                await self.clock.sleep(self.chance.choice((0, 0.01, 0.1, 0.3)))
        site.crash(node, power_loss=self.chance.random() < 0.5)
        await self.clock.sleep(self.chance.uniform(0.1, 3))
        self.world.restart(node)
        await site.cluster.until_redundant(30)

    async def _cut_link(self) -> None:
        self.reach["mirror.cuts"] += 1
        self.sites.cut_link()
        await self.clock.sleep(self.chance.uniform(0.1, 5))
        if self.chance.random() < 0.5:
            self.world.reset_links(self.source.link, self.mirror.link)
        self.sites.mend_link()

    async def _drop_marks(self) -> None:
        """As when the source lacks space."""
        if self.source.cluster.leader():
            self.reach["mirror.dropped_marks"] += 1
            leader = self.source.cluster.leading()
            for number in records.marks(leader.tables):
                with suppress(Failure):
                    leader.raft.submit(PutMark(number, None))

    async def _lie(self) -> None:
        """The source sends impossible rows and wrong blocks for a while."""
        self._is_lying = True
        await self.clock.sleep(self.chance.uniform(1, 5))
        self._is_lying = False

    async def _rows(self, read: Callable[..., Any], *arguments: Any) -> RowPage:
        page = await read(*arguments)
        if not (self._is_lying and page.rows and self.chance.random() < 0.5):
            return page
        self.reach["mirror.wrong_rows"] += 1
        return replace(page, rows=(*page.rows, (position(INODES, key(ROOT_INODE)), b"nonsense")))

    async def _blocks(self, read: Callable[..., Any], *arguments: Any) -> Bytes:
        blocks = await read(*arguments)
        self.reach["mirror.wrong_blocks"] += self._is_lying
        return Bytes(bytes([blocks.data[0] ^ self._is_lying]) + blocks.data[1:])

    async def check(self) -> None:
        await self.sites.must_be_equal(400)
        ours, theirs = (set(site.snapshot_times()) for site in (self.source, self.mirror))
        if missing := self._expected & {name for name, _ in ours - theirs}:
            raise Violation("the mirror gets each snapshot", repr(sorted(missing)))
        times = Counter(taken_ns for _, taken_ns in theirs)  # equal ones, if the clock stood still
        both = sorted(one for one in ours & theirs - self._compared if times[one[1]] == 1)
        for name, _ in both[-SNAPSHOTS_COMPARED:]:
            path = b".snapshots/" + name
            if await self.source.files(path) != await self.mirror.files(path):
                raise Violation("a received snapshot equals the source's", repr(name))
            self.reach["mirror.received_snapshots"] += 1
        self._compared |= ours & theirs

    async def _switch_over(self) -> None:
        """Writers are at work while the source is demoted."""
        await self.sites.until(lambda: self.source.site.role == Role.SOURCE)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(self._work, self.source, 3, has_faults=False))
            await self.clock.sleep(self.chance.uniform(0, 2))
            await self.source.ask(Demote())
        before = await self.source.files()
        await self.sites.until(lambda: (last := self.mirror.site.landed) and last.is_last, 400)
        await self.mirror.ask(Promote())
        if await self.mirror.files() != before:
            raise Violation("a switch-over loses nothing", "the files differ")
        self._swap_roles()

    def _swap_roles(self) -> None:
        self.source, self.mirror = self.mirror, self.source
        self._expected.clear()

    async def _disaster(self) -> None:
        """Both sites are written to, and then the old source follows."""
        await self.mirror.ask(Promote(force=True))
        async with trio.open_nursery() as nursery:
            for site in (self.source, self.mirror):
                nursery.start_soon(partial(self._work, site, 3, has_faults=False))
        before = await self.source.files()
        await self.source.follow(set_aside=1 + self.chance.getrandbits(60))
        self._swap_roles()
        await self.check()
        kept = [name for name in self.mirror.snapshot_names() if name.startswith(b"split-2")]
        if await self.mirror.files(b".snapshots/" + kept[-1]) != before:
            raise Violation("what is set aside is kept", "its snapshot differs")

    async def verify(self) -> None:
        await self.mirror.ask(Verify(self.chance.choice((Depth.CHECKSUMS, Depth.DATA))))
        await self.sites.until(lambda: not self.mirror.site.verification.depth, 400)
        if self.mirror.site.verification.repaired or self.mirror.site.lost_chunks:
            raise Violation("a verification finds nothing", f"{self.mirror.site}")

    async def must_be_tidy(self, site: SimSite) -> None:
        await self.sites.until(lambda: not list(records.staged_before(site.tables)))
        await site.cluster.until_clean()
        await site.cluster.until_agreed()
        site.cluster.check_invariants()
        if len(records.marks(site.tables)) > (2 + 3 * len(site.site.holds)) * (site is self.source):
            raise Violation("marks are removed", f"{records.marks(site.tables)}")


def use_small_steps(chance: random.Random, taps: Taps) -> None:
    """Make each round take several pages and steps."""
    taps.replace(reading, "STEPS", chance.choice((3, 20, 2000)))
    taps.replace(follower, "ROWS_AT_ONCE", chance.choice((1, 5, 500)))
    taps.replace(pulling, "STAGED_BYTES", chance.choice((100, 128 << 10)))
    taps.replace(process, "AFTER_NONSENSE_S", 1.0)
    taps.replace(chunks, "STAGE_WITHIN_S", 0.75 * Knobs.unknown_grace_s)
    taps.replace(reports, "UNKNOWN_GRACE_MIN_S", Knobs.unknown_grace_s)
    taps.replace(source, "WAIT_S", 2.0)


def run_seed(directory: Path, seed: int) -> None:
    chance = random.Random(seed)
    shrink = partial(use_small_steps, chance)

    async def scene(sites: Sites) -> None:
        await Storm(sites, seed).run()

    knobs = Knobs(small_files=chance.random() < 0.8)
    masters = chance.choice((1, 3))
    play(directory, scene, seed=seed, plant=shrink, knobs=knobs, masters=masters, chunkservers=3)
