"""Masters that forget which chunkservers share a machine."""

from master.chunks import placement, repair_plan
from master.packs import layouts
from master.packs.rebuilding import Rebuilding
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps

DRAINS = {"faults": ("drain_chunkserver",), "knobs": {"machines": 3}, "chunkservers": 6}
CODED = {"codes": ((2, 1),), "tier": (), "bucket": False}


@mutant("machines", "machines.placed")
def place_twice_on_a_machine(taps: Taps) -> None:
    """A new chunk gets two chunkservers of one machine."""
    taps.edit(placement.choose, "one_per_machine(", "list(")


@mutant("machines", "machines.copied", **DRAINS)
def repair_onto_the_same_machine(taps: Taps) -> None:
    """Repair copies a chunk to a machine that has a sound replica."""
    taps.edit(repair_plan._is_beside, "bool(view.machine)", "False")


@mutant("packs", "packs.redundant", packing=CODED, **DRAINS)
def pack_twice_on_a_machine(taps: Taps) -> None:
    """One machine gets two pieces or copies of a new body."""
    taps.edit(layouts.spread, "one_per_machine(", "list(")


@mutant("packs", "machines.rebuilt", packing=CODED, **DRAINS)
def rebuild_beside_another_piece(taps: Taps) -> None:
    """A piece moves to a machine that has another one."""
    taps.edit(Rebuilding._targets, "live.machine not in machines", "True")
