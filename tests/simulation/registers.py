"""Checks reads of blocks: whether a read may have returned its value.

Every write has a unique value, except cuts, which restore the initial value. So almost no search is
needed. A read may return the value of a write that began before the read ended, unless another
write has certainly replaced it. A write is certainly replaced if the other write began after its
end, and ended before the read began. (This is a regular register, Lamport 1986. During a write, one
read may return the new value and the next one the old value, since any replica serves reads.) An
open write may take effect at any time after its begin, or never. So it does not certainly replace
anything.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass

from tests.simulation.history import Op

Register = Hashable


@dataclass(frozen=True)
class Misread:
    """A read with an impossible value. `write` is the write of that value, if there is one."""

    read: Op
    write: Op | None
    replaced_by: Op | None


def misreads(writes: Iterable[Op], reads: Iterable[Op], initial: object) -> Iterator[Misread]:
    """Yield the wrong reads of one register.

    Values are `answer` of reads and `arguments[-1]` of writes.
    """
    by_value: dict[object, list[Op | None]] = defaultdict(list, {initial: [None]})
    ended: list[Op] = []
    for op in writes:
        by_value[op.arguments[-1]].append(op)
        if not op.is_open:
            ended.append(op)
    ended.sort(key=lambda op: op.ended_s)
    for read in reads:
        if read.is_open or read.errno:
            continue
        wrong = [_misread(read, write, ended) for write in by_value.get(read.answer, [])]
        if all(wrong):  # no write of that value explains the read
            yield wrong[-1] if wrong and wrong[-1] else Misread(read, None, None)


def _misread(read: Op, write: Op | None, ended: list[Op]) -> Misread | None:
    """Return why the read cannot have seen that write, or None. `write` None: the initial value."""
    if write is not None and write.began_s > read.ended_s:
        return Misread(read, write, None)
    since_s = -1.0 if write is None else write.ended_s
    replaced = _replacing(ended, since_s, read.began_s)
    return None if replaced is None else Misread(read, write, replaced)


def _replacing(ended: list[Op], since_s: float, before_s: float) -> Op | None:
    """Return a write that is completely between these times, or None."""
    for op in ended:
        if op.ended_s >= before_s:
            return None
        if op.began_s > since_s:
            return op
    return None


def grouped(ops: Iterable[Op]) -> dict[Register, list[Op]]:
    """By register (inode, offset): read(inode, offset), write(inode, offsets, value)."""
    found: dict[Register, list[Op]] = defaultdict(list)
    for op in ops:
        inode, where = op.arguments[:2]
        for offset in where if op.action == "write" else (where,):
            found[inode, offset].append(op)
    return found
