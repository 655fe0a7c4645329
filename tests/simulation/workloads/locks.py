"""Programs of all clients lock the same few files, ranges of them or the whole.

Whenever one gets a lock nobody else has one that it excludes, as far as clients may believe what
they hold. Nobody waits for ever: who would wait for himself is told so, and at the end all locks
are free, those of dead clients too.
"""

import errno
import random
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from dfs.client import Client
from dfs.messages.common import ROOT, Attributes
from dfs.messages.locks import Lock, LockKind
from dfs.messages.operations import Create
from dfs.rules.namespace.locks import exclude
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import make_directory, pace, recorded

PER_SECOND = 8.0
FILES, PROGRAMS = 3, 3
BYTES = 4  # few, so that ranges meet
HURRIED = 20
PATIENCE_S = 1.0  # some give up waiting
FOR_EVER_S = 60.0


@dataclass(frozen=True, eq=False)
class _Held:
    who: str
    client: Client
    session: int
    inode: int
    lock: Lock

    @property
    def counts(self) -> bool:
        """Whether its client may still believe in it."""
        return self.client.session == self.session and self.client.shared.leases.valid()


class Locks:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._inodes: list[int] = []
        self._held: dict[_Held, None] = {}

    async def prepare(self, client: Client) -> None:
        directory = await make_directory(client, client.root_inode, b"locks")
        for number in range(FILES):
            made = await client.perform(Create(directory, b"%d" % number, 0o644, True, ROOT))
            assert isinstance(made, Attributes)
            self._inodes.append(made.inode)

    async def work(self, name: str, life: int, client: Client) -> None:
        async with trio.open_nursery() as nursery:
            for number in range(PROGRAMS):
                chance = self._stage.chance(f"locks/{name}/{life}/{number}")
                nursery.start_soon(self._run, name, client, number + 1, chance)

    async def check(self, observer: Client) -> None:
        limit_s = self._stage.plan.knobs.session_ttl_s + FOR_EVER_S
        for inode in self._inodes:
            for kind in LockKind:
                with self._stage.world.clock.move_on_after(limit_s):
                    await observer.locking.take(inode, Lock(kind, 1, True), waits=True)
                    self._stage.reach["checked.free_locks"] += 1
                    continue
                self._stage.broken("locks end", f"{kind!r} of inode {inode} is never free")

    # -- a program

    async def _run(self, who: str, client: Client, owner: int, chance: random.Random) -> None:
        while self._stage.now_s() < self._stage.until_s:
            if chance.random() < 0.1:
                await self._hurry(who, client, owner, chance)
            elif chance.random() < 0.3:
                wanted = Lock(LockKind.WHOLE, owner, chance.random() < 0.7)
                await self._with(who, client, wanted, chance, ())
            else:
                await self._with(who, client, self._range(owner, chance), chance, ())
            await pace(self._stage, chance, PER_SECOND)

    async def _hurry(self, who: str, client: Client, owner: int, chance: random.Random) -> None:
        """Take one lock again and again, as who raises a counter."""
        inode, session = self._inodes[0], client.session
        wanted = Lock(LockKind.RANGE, owner, exclusive=True)
        for _ in range(HURRIED):
            if await self._take(who, client, inode, wanted, chance):
                with self._holding(_Held(who, client, session, inode, wanted)):
                    await trio.lowlevel.checkpoint()
                await self._give_up(who, client, inode, wanted)

    def _range(self, owner: int, chance: random.Random) -> Lock:
        start = chance.randrange(BYTES)
        end = chance.randint(start + 1, BYTES)
        return Lock(LockKind.RANGE, owner, chance.random() < 0.7, start, end)

    async def _with(
        self,
        who: str,
        client: Client,
        lock: Lock,
        chance: random.Random,
        others: tuple[int, ...],
    ) -> None:
        """Hold it for a while, and perhaps take one of another file meanwhile."""
        free = [inode for inode in self._inodes if inode not in others]
        inode = chance.choice(free)
        session = client.session
        if not await self._take(who, client, inode, lock, chance):
            return
        with self._holding(_Held(who, client, session, inode, lock)):
            await pace(self._stage, chance, PER_SECOND)
            if len(free) > 1 and lock.kind is LockKind.RANGE and chance.random() < 0.4:
                more = self._range(lock.owner, chance)
                await self._with(who, client, more, chance, (*others, inode))
        await self._give_up(who, client, inode, lock)

    async def _give_up(self, who: str, client: Client, inode: int, lock: Lock) -> None:
        told = client.locking.drop(inode, lock.kind, lock.owner)
        if told is not None:
            async with recorded(self._stage, who, "unlock", inode, lock.owner):
                await told()

    async def _take(
        self, who: str, client: Client, inode: int, lock: Lock, chance: random.Random
    ) -> bool:
        waits, patience_s = chance.random() < 0.7, FOR_EVER_S
        if chance.random() < 0.2:
            patience_s = chance.uniform(0, PATIENCE_S)
        had, began_s = False, self._stage.now_s()
        async with recorded(self._stage, who, "lock", inode, lock, judged=True) as op:
            with self._stage.world.clock.move_on_after(patience_s):
                if chance.random() < 0.1:  # sqlite asks who is writing, too
                    await client.locking.find(inode, lock)
                if not client.locking.take_at_once(inode, lock):
                    await client.locking.take(inode, lock, waits=waits)
                op.answer = had = True
        if op.errno not in (0, errno.EAGAIN, errno.EDEADLK) or (waits and op.errno == errno.EAGAIN):
            self._stage.broken("locks", f"{op}", [op])
        if not had and self._stage.now_s() - began_s >= FOR_EVER_S:
            text = f"{op} has waited since {began_s:.3f} s; held: {list(self._held)}"
            self._stage.broken("nobody waits for ever", text, [op])
        self._stage.reach[
            f"locks.{errno.errorcode.get(op.errno, 'had' if had else 'gave up')}"
        ] += 1
        return had

    @contextmanager
    def _holding(self, held: _Held) -> Iterator[None]:
        if held.counts:
            self._check_alone(held)
        self._held[held] = None
        try:
            yield
        finally:
            del self._held[held]

    def _check_alone(self, held: _Held) -> None:
        for other in self._held:
            is_own = other.client is held.client and other.lock.owner == held.lock.owner
            if other.inode != held.inode or is_own or not exclude(other.lock, held.lock):
                continue
            if other.counts:
                self._stage.broken("locks exclude", f"{held} was given beside {other}")
            self._stage.reach["locks.lost"] += 1
