"""A session with a credential that sends whatever a test says, on a simulated cluster."""

import struct
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from typing import Any

import trio

from dfs.config import Rpc
from dfs.errors import Code, Failure
from dfs.messages.common import Done, Refused
from dfs.messages.locks import LockFree, LocksReturned, RecallLocks
from dfs.messages.metadata import Numbered, OpenSession, RegisterOpens, Submit, SubmitDone
from dfs.messages.rows import GetRows, InodeRows, Recall, Recalled, Wanted
from dfs.messages.snapshots import HandOver, Resume
from dfs.net.rpc import Connection, Endpoint, Identity, Request, connect
from dfs.rules.levels import OURS
from tests.simulation.cluster import SimCluster
from tests.support.sim_credentials import key_file

ATTEMPTS = 20


class RawSession:
    """It caches nothing. `answers` has its answers to the leader; a missing one is a refusal."""

    connection: Connection

    def __init__(self, cluster: SimCluster, name: str, nursery: trio.Nursery) -> None:
        self._cluster, self._nursery = cluster, nursery
        self._env = cluster.world.env(f"raw-{name}")
        secret = key_file(cluster, name).read_bytes()
        self._endpoint = Endpoint(self._env, secret, Identity("client", 0, ""), Rpc())
        self.name = name
        self.number = 0
        self.sequences = count(1)
        self.reports = count(1)
        self.now_ns = 0
        self.opens: tuple[int, ...] = ()  # in its heartbeats
        self.answers: dict[type, object] = {
            Recall: Recalled(),
            RecallLocks: LocksReturned(2**62, ()),
            HandOver: Done(),
            Resume: None,
            LockFree: None,
        }
        self._handlers = dict.fromkeys(self.answers, self._answer)

    def _answer(self, request: Request) -> object:
        if type(request.message) not in self.answers:
            raise Failure(Code.UNAVAILABLE, "not now")
        return self.answers[type(request.message)]

    async def dial(self) -> None:
        if hasattr(self, "connection"):
            self.connection.close()
        address = f"{await self._cluster.until_leader()}:7000"
        self.connection = await connect(self._endpoint, address, self._nursery, self._handlers)

    async def open(self) -> None:
        await self.dial()
        self.number = (await self.ask(OpenSession("raw", OURS))).session
        await self.report()

    async def ask(self, message: Any, *payload: bytes) -> Any:
        """Return the leader's answer. A request that is refused for now is repeated."""
        for _ in range(ATTEMPTS):
            try:
                return await self.ask_once(message, *payload)
            except Failure as failure:
                if failure.code not in (Code.OVERLOADED, Code.UNAVAILABLE):
                    raise
            await self._env.clock.sleep(0.1)
        return await self.ask_once(message, *payload)

    async def ask_once(self, message: Any, *payload: bytes) -> Any:
        return (await self.connection.call(message, payload, timeout_s=5)).message

    async def report(
        self, owned: Sequence[int] = (), cached: Sequence[int] = (), opens=(), locks=(), **fields
    ) -> None:
        held = struct.pack(f">{len(owned) + len(cached)}Q", *owned, *cached)
        message = RegisterOpens(
            self.number, opens, next(self.reports), len(owned), locks, OURS, **fields
        )
        self.now_ns = (await self.ask(message, held)).now_ns

    async def keep_alive(self) -> None:
        while True:
            await self._env.clock.sleep(1)
            with suppress(Failure):
                await self.ask_once(RegisterOpens(self.number, self.opens, release=OURS))

    async def rows(self, *wanted: Wanted) -> dict[int, InodeRows]:
        """Return the first rows of each inode that the answer shows."""
        answer = await self.ask(GetRows(self.number, wanted))
        return {one.inode: one for one in reversed(answer.inodes) if one.row}

    async def own(self, inode: int) -> bool:
        found = await self.rows(Wanted(inode, own=True))
        return inode in found and found[inode].owned

    async def submit(self, operation: Any, sequence: int = 0) -> Any:
        numbered = Numbered(sequence or next(self.sequences), operation)
        return _accepted(await self.ask(Submit(self.number, 1, (numbered,))))

    async def done(self, operation: Any, number: int = 0, at_ns: int = 0, sequence: int = 0) -> Any:
        """Send an operation as one that this client has answered."""
        numbered = Numbered(
            sequence or next(self.sequences), operation, (), number, at_ns or self.now_ns
        )
        return _accepted(await self.ask(SubmitDone(self.number, 1, (numbered,))))


def _accepted(submitted: Any) -> Any:
    [answer] = submitted.answers
    if isinstance(answer, Refused):
        raise Failure(Code(answer.code), answer.message, errno=answer.errno)
    return answer
