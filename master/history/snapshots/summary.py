"""Computes the figures of snapshots and trash for `dfs status` and metrics, on any master."""

from dfs.messages.cluster import History
from dfs.rules.namespace.tables import Tables
from master.state import snapshots, trash
from master.state.activity import evictions


def summary(tables: Tables, now_ns: int) -> History:
    """Return the figures of snapshots and trash. It reads a few records, however many there are."""
    count = snapshots.count_shown(tables)
    newest_ns = next((one.taken_ns for one in snapshots.up_to(tables) if one.shown), 0)
    due = [schedule.due_ns for schedule in snapshots.schedules(tables)]
    age_s = max(0, now_ns - newest_ns) / 1e9 if count else 0.0
    late_s, evicted = (now_ns - min([now_ns, *due])) / 1e9, evictions.recent(tables, now_ns)
    return History(count, age_s, len(due), late_s, trash.count(tables), evicted=evicted)
