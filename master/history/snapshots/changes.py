"""Decides whether a schedule with `if_changed` needs its next snapshot.

It compares the present with the newest scheduled snapshot, so commits pay nothing for it. Access
times leave no trace there. Hidden names do not count: the gateways' records and the audit trail.
In doubt the snapshot is taken.

One of several shards always takes it. It cannot know whether another shard has changed, and a
snapshot is whole only if all have it (S9).
"""

import stat

import trio

from dfs.layout import ROOT_INODE
from dfs.messages.snapshots import ListTouched
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import inode_record
from dfs.rules.namespace.records import range_of
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.history.places import is_visible
from master.history.snapshots import diff
from master.state import snapshots
from master.state.files import name_index
from master.state.volumes import shards

PAGES_MAX = 1000
LINKS_MAX = 8


async def needs_snapshot(tables: Readable) -> bool:
    if shards.is_one_of_several(tables):
        return True
    base = next((one for one in snapshots.up_to(tables) if one.shown and one.every_s), None)
    if base is None:
        names = (at[8:] for at, _ in tables.scan(DENTRIES, *range_of(ROOT_INODE)))
        return any(not name.startswith(HIDDEN) for name in names)
    asked = ListTouched(base.number, 0)
    for _ in range(PAGES_MAX):
        page = diff.touched(tables, asked)
        if any(is_visible(tables, one.directory, one.name) for one in (*page.lost, *page.gained)):
            return True
        if any(_may_be_visible(tables, inode) for inode in page.changed):
            return True
        if not page.holder:
            return False
        asked = ListTouched(base.number, 0, page.holder, page.after)
        await trio.lowlevel.checkpoint()
        if snapshots.by_number(tables, base.number) != base:
            break
    return True


def _may_be_visible(tables: Readable, inode: int) -> bool:
    if stat.S_ISDIR(inode_record(tables, inode).mode):
        return is_visible(tables, inode)
    names = name_index.names_of(tables, inode, LINKS_MAX)
    are_all = name_index.is_whole(tables) and len(names) < LINKS_MAX
    return not are_all or any(is_visible(tables, *name) for name in names)
