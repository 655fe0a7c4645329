"""What must hold of the whole state at any time: that `dfs fsck` finds nothing in it."""

from dfs.messages.checking import Severity
from dfs.rules.namespace.tables import Tables
from master.check.state import check_state
from master.scanning.findings import Found, severity_of
from master.state.chunks.chunkmap import ERASED_TAIL
from master.state.records import VERSIONS_KEY
from master.tables import SETTINGS


def check(tables: Tables) -> None:
    """Raise AssertionError where the state contradicts itself."""
    found = [event for event in check_state(tables, window=1000) if isinstance(event, Found)]
    found = [f for f in found if severity_of(f.kind) != Severity.NOTE]
    if tables.get(SETTINGS, VERSIONS_KEY):  # a dump may have files whose items are gone by now
        found = [f for f in found if "needs items that pack" not in f.text]
        found = [f for f in found if ERASED_TAIL not in f.text]
    assert not found, "\n".join(f"{f.kind}: {f.text}" for f in found)
