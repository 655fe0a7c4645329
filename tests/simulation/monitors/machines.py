"""Chunkservers of one machine count as one place for a chunk.

machines.placed   a new chunk has its replicas on different machines
machines.copied   repair gives a machine a second replica only to replace the first
machines.removed  repair removes replicas only if the rest are on enough machines
machines.rebuilt  a piece is not rebuilt on the machine of another one

`packs.redundant` judges new bodies.
"""

from collections.abc import Callable, Iterable
from typing import Any

from master.chunks.repair import Job, Repair
from master.chunks.repair_plan import Remove, RepairClass
from master.chunks.servers import Chunkservers
from master.packs.rebuilding import Rebuilding
from master.state.packs import pack_rows
from master.state.records import Chunk
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps


class MachineMonitor:
    """Judges the leader's decisions by the servers' configurations."""

    def __init__(self, stage: Stage) -> None:
        self._stage, self._knobs = stage, stage.plan.knobs

    def attach(self, taps: Taps) -> None:
        if self._knobs.machines:
            taps.around(Chunkservers, "place", self._place)
            taps.around(Repair, "_start", self._repair)
            taps.around(Rebuilding, "next_step", self._rebuild)

    async def finish(self) -> None:
        """All has been seen while it happened."""

    def _machines(self, servers: Iterable[int]) -> set[str]:
        return set(map(self._knobs.machine_of, servers))

    def _place(self, original: Callable[..., Any], *arguments: Any) -> Any:
        chains = original(*arguments)
        for chain in chains:
            if len(self._machines(chain)) < len(chain):
                self._stage.broken("machines.placed", f"a new chunk gets the servers {chain}")
        return chains

    def _repair(self, original: Callable[..., Any], repair: Repair, job: Job, chunk: Chunk) -> Any:
        step, text = job.step, f"chunk {chunk.handle:x} on {chunk.servers}: {job.step}"
        if isinstance(step, Remove):
            staying = self._machines(s for s in chunk.servers if s not in step.servers)
            if chunk.redundancy.lacks(len(staying)):
                self._stage.broken("machines.removed", text)
        elif job.kind != RepairClass.REBALANCING:
            fleet, needs = repair.views(), repair._needs(chunk, 0)
            sound = {s for s in chunk.servers if fleet[s].alive and not fleet[s].draining}
            sound -= {*needs.missing, *needs.behind, *needs.leaving}
            if self._knobs.machine_of(step.target) in self._machines(sound):
                self._stage.broken("machines.copied", text)
        return original(repair, job, chunk)

    def _rebuild(
        self, original: Callable[..., Any], owner: Rebuilding, pack: pack_rows.Pack, *more: Any
    ) -> Any:
        if step := original(owner, pack, *more):
            _, piece, targets = step
            holders = enumerate(pack_rows.servers_of(owner._tables, pack.body))
            others = [server for at, servers in holders if at != piece for server in servers]
            if self._machines(targets) & self._machines(others):
                text = f"a piece of pack {pack.number:x} may go to {targets}, beside {others}"
                self._stage.broken("machines.rebuilt", text)
        return step
