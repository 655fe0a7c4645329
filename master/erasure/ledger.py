"""The leader's changes of erasures' records."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from dfs.errors import Code, Failure
from master.leases.committing import commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state.erasure import records
from master.state.erasure.commands import MarkInodes, PutErasure
from master.state.erasure.records import Erasure


class Ledger:
    def __init__(self, shared: Shared, leases: Leases) -> None:
        self.shared, self.leases = shared, leases

    async def commit(self, command: object) -> None:
        await commit(self.leases, command)

    def batches[T](self, items: Sequence[T]) -> Iterator[tuple[T, ...]]:
        """Yield as many of them at a time as one command takes."""
        length = self.shared.limits.reap_batch
        return (tuple(items[at : at + length]) for at in range(0, len(items), length))

    async def change(self, erasure: Erasure, **fields: Any) -> Erasure:
        """Change fields of an erasure. Raises OVERLOADED if it has been repeated meanwhile."""
        now = records.find(self.shared.tables, erasure.id)
        if now is None or now.token != erasure.token:
            raise Failure(Code.OVERLOADED, f"erasure {erasure.id} has begun again")
        if replace(now, **fields) != now:
            now = replace(now, revision=now.revision + 1, **fields)
            await self.commit(PutErasure(now))
        return now

    async def take(self, erasure: Erasure, inodes: Sequence[int]) -> None:
        for some in self.batches(inodes):
            await self.commit(MarkInodes(erasure.number, taken=some))

    async def keep(self, erasure: Erasure, reasons: Mapping[int, int]) -> None:
        for some in self.batches(list(reasons.items())):
            await self.commit(MarkInodes(erasure.number, kept=some))

    async def forget(self, erasure: Erasure, inodes: Sequence[int]) -> None:
        for some in self.batches(inodes):
            await self.commit(MarkInodes(erasure.number, forgotten=some))
