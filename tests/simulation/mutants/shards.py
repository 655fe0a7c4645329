"""Broken rules of shards. `tests/shards` has a mutant for each of the narrower ones."""

from dfs.admin import volumes
from dfs.client.shards import crossings
from dfs.client.shards.removals import RemovalOrder
from dfs.rules.namespace import flags
from master.leases import row_replies
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps
from tests.simulation.workloads.crossing import MOVED, NAMESAKE, NEVER_EMPTY, WHOLE


@mutant("shards", MOVED)
def remove_before_the_copy_is_committed(taps: Taps) -> None:
    """A removal does not wait for other shards (S7)."""
    taps.edit(RemovalOrder.before_removing, "if not targets", "if True")


@mutant("shards", NEVER_EMPTY, seeds=1, seconds=5.0)
def list_junctions(taps: Taps) -> None:
    """A junction is an empty directory to a client that cannot follow it (S5)."""
    taps.edit(flags.check_not_junction, "& JUNCTION", "& 0")
    taps.replace(row_replies, "JUNCTION", 0)


@mutant("shards", WHOLE)
def attach_unfinished_volumes(taps: Taps) -> None:
    """The junction is made before the volume is set up (S6)."""
    attach = "        await junctions.attach(session, place, root)\n"
    set_up = "        await set_up(junctions.InShard(shard, session.caller), own_path, terms)\n"
    taps.edit(volumes.create_in, set_up + attach, attach + set_up)


@mutant("shards", NAMESAKE, NEVER_EMPTY)
def take_the_same_slot_everywhere(taps: Taps) -> None:
    """A junction in a snapshot leads into the other shard's snapshot of that slot (S9)."""
    taps.edit(crossings.namesake, "    name = await", "    return slot\n    name = await")
