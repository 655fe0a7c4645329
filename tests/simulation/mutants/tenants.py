"""Broken borders of volumes. `tests/volumes` has a mutant for each of the narrower rules."""

from master.access import rows, service
from master.access.changes import ChangeRules
from master.access.holdings import HoldingRules
from master.state.volumes.confinement import Confinement
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps
from tests.simulation.workloads.rogue import RULE


@mutant("tenants", RULE)
def show_foreign_rows(taps: Taps) -> None:
    """A credential gets the rows of any inode."""
    taps.edit(rows.VolumeRows.get, "Inode.quota_of(value) != volume and", "False and")


@mutant("tenants", RULE)
def open_foreign_files(taps: Taps) -> None:
    """A credential opens any file, and gets its chunks."""
    taps.replace(service, "_with_data", service._pass_on)


@mutant("tenants", RULE)
def believe_reported_inodes(taps: Taps) -> None:
    """A limited session holds whatever it reports."""
    taps.replace(HoldingRules, "_may_hold", lambda *_: True)


@mutant("tenants", RULE)
def change_foreign_inodes(taps: Taps) -> None:
    """Neither the leader nor the state machine checks the inodes of an operation."""
    taps.replace(ChangeRules, "_check_inodes", lambda *_: None)
    taps.replace(Confinement, "_must_be_inside", lambda *_: None)
