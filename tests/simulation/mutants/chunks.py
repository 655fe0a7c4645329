"""Broken chunkservers, and broken decisions about replicas: chains, syncs, versions, settling."""

from typing import Any

from msgspec.structs import replace

from chunkserver.data_path import DataPath
from chunkserver.disk.blocks import Blocks
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.syncs import Syncs
from chunkserver.resync import source as settling
from chunkserver.resync.member import ResyncMember
from chunkserver.writes import chain
from dfs.messages.chunks import EndSettling
from master.chunks import resync_plan
from master.chunks.resync_plan import Member
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps

CHAINS = ("cut_chain", "kill_chunkserver", "isolate_chunkserver")
DEATHS = ("kill_client", "cut_chain", "kill_chunkserver")
POWER = ("power_chunkserver", "power_chunkserver_at_sync")


async def _nothing(*_: Any, **__: Any) -> None: ...


@mutant("blocks", "chunks.ack", seeds=1, seconds=10.0)
def sync_nothing(taps: Taps) -> None:
    """A chunkserver says that it has synced, and has not."""
    taps.replace(Syncs, "sync", _nothing)


@mutant("blocks", "chunks.ack", seeds=2)
def acknowledge_before_the_tail(taps: Taps) -> None:
    """A link answers when it has the data itself, and sends it on in vain."""

    async def alone(self: DataPath, message: Any, payload: Any, here: Any, arrived: float) -> None:
        await here.run()

    taps.replace(DataPath, "_here_and_there", alone)


@mutant("logs", "chunks.read", "reads", "files", "replicas", seeds=4, faults=CHAINS)
def serve_any_version(taps: Taps) -> None:
    """Reads and writes are served whatever version they name."""
    taps.replace(chain, "check_version", lambda entry, wanted: None)


@mutant("logs", "chunks.settled", "replicas", seeds=3, faults=DEATHS)
def settle_without_comparison(taps: Taps) -> None:
    """After a change of the set nothing of what was recently written is compared."""

    async def serve(
        original: Any, self: ResyncMember, entry: ReplicaEntry, message: EndSettling
    ) -> None:
        length, digest = await self._store.run(entry, lambda r: (r.length_bytes, r.blocks.digest()))
        await original(self, entry, replace(message, length_bytes=length, digest=digest))

    taps.replace(settling, "missing", lambda own, peer: [])
    taps.around(ResyncMember, "_serve", serve)


@mutant("blocks", "reads", "chunks.", "no error", seeds=3, faults=POWER)
def settle_from_a_loser(taps: Taps) -> None:
    """A replica that lost power before a sync is the one that the others are made equal to."""

    def badness(member: Member) -> tuple[object, ...]:
        return (not original(member)[0], *original(member)[1:])

    original = resync_plan._badness
    taps.replace(resync_plan, "_badness", badness)


@directed("a_block_that_a_power_loss_tore_while_its_replica_joined_is_doubted")
def leave_torn_blocks(taps: Taps) -> None:
    """A block that a crash tore is not told from a damaged one."""
    taps.replace(Blocks, "take_as_found", lambda self, block: False)
