"""What was merged leaves the rows that its parts would have left."""

import stat
from collections.abc import Iterator
from dataclasses import dataclass, field

from hypothesis import given
from hypothesis import strategies as st

from dfs.client.masters.merging import merged
from dfs.messages.common import Credentials
from dfs.messages.metadata import Numbered
from dfs.messages.operations import SetAttributes, SetContents
from dfs.rules.namespace.attributes import set_attributes
from dfs.rules.namespace.flags import NO_ATIME, NO_DUMP
from dfs.rules.namespace.records import key, new_inode
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import INODES

FILE = 7
CALLERS = (Credentials(0, 0, ()), Credentials(0, 5, ()), Credentials(1000, 1000, ()))


@dataclass
class Table:
    """The one inode's row."""

    rows: dict[bytes, bytes] = field(default_factory=dict)

    def get(self, table: str, key: bytes) -> bytes | None:
        return self.rows.get(key)

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return iter(())


def maybe(values: st.SearchStrategy[int]) -> st.SearchStrategy[int | None]:
    return st.none() | values


operations = st.builds(
    SetAttributes,
    st.just(FILE),
    st.sampled_from(CALLERS),
    mode=maybe(st.sampled_from([0o644, 0o4755, 0o2755, 0o2644])),
    uid=maybe(st.integers(0, 3)),
    gid=maybe(st.integers(0, 3)),
    atime_ns=maybe(st.integers(1, 9)),
    mtime_ns=maybe(st.integers(1, 9)),
    atime_now=st.booleans(),
    mtime_now=st.booleans(),
    flags=maybe(st.sampled_from([0, NO_DUMP, NO_ATIME | NO_DUMP])),
).filter(lambda o: o != SetAttributes(FILE, o.caller))


def after(kind: int, mode: int, changes: list[Numbered]) -> dict[bytes, bytes]:
    inode = new_inode(FILE, kind | mode, 1000, 1000, 0)
    table = Table({key(FILE): inode.encode()})
    for change in changes:
        assert isinstance(change.operation, SetAttributes)
        rows = Rows(table, change.at_ns, 0)
        set_attributes(rows, change.operation)
        table.rows.update({k: row or b"" for k, row in rows.changes().get(INODES, {}).items()})
    return table.rows


@given(operations, operations, st.sampled_from([stat.S_IFREG, stat.S_IFDIR]))
def test_two_changes_of_attributes(first: SetAttributes, last: SetAttributes, kind: int) -> None:
    both = [Numbered(0, first, at_ns=100), Numbered(0, last, at_ns=200)]
    one = merged(*both)
    if one is not None:
        assert after(kind, 0o6777, [one]) == after(kind, 0o6777, both)


def test_what_tar_does_to_each_file_is_one_change() -> None:
    root = CALLERS[0]
    times = Numbered(0, SetAttributes(FILE, root, atime_now=True, mtime_ns=5), at_ns=100)
    owner = Numbered(0, SetAttributes(FILE, root, uid=1, gid=2), at_ns=200)
    mode = Numbered(0, SetAttributes(FILE, root, mode=0o4755), at_ns=300)
    two = merged(times, owner)
    assert two is not None
    assert merged(two, mode) == Numbered(
        0, SetAttributes(FILE, root, 0o4755, 1, 2, atime_ns=100, mtime_ns=5), at_ns=300
    )


def test_writes_of_two_callers_stay_two() -> None:
    """That of the one takes the setuid bit away, and root's does not."""
    user, root = CALLERS[2], CALLERS[0]
    writes = [Numbered(0, SetContents(FILE, b"x", 1, 0, caller)) for caller in (user, root, root)]
    assert merged(writes[0], writes[1]) is None
    assert merged(writes[1], writes[2]) is not None
