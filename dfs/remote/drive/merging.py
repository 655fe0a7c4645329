"""Merges two edits of one text, line by line. Pure.

Edits merge only if an unchanged line is between them, or if they are the same. In doubt the result
is None, and both versions are kept.
"""

from collections import Counter
from difflib import SequenceMatcher
from typing import NamedTuple

ENDINGS = b".txt", b".md", b".rst", b".tex", b".org"
WORK_MAX = 20_000_000  # pairs of equal lines, with which the comparison takes some seconds


class _Edit(NamedTuple):
    """The lines that replace those of the base from `start` to `stop`."""

    start: int
    stop: int
    lines: list[bytes]


def is_text_name(name: bytes) -> bool:
    """Whether files of that name are merged."""
    return name.lower().endswith(ENDINGS)


def merged(base: bytes, ours: bytes, theirs: bytes) -> bytes | None:
    """Return the text with both edits; None if they overlap, or one is no UTF-8 text."""
    if not all(map(_is_text, (base, ours, theirs))):
        return None
    lines = base.splitlines(keepends=True)
    mine, others = (_edits(lines, text.splitlines(keepends=True)) for text in (ours, theirs))
    if mine is None or others is None:
        return None
    result, last = list[bytes](), _Edit(-1, -1, [])
    for edit in sorted(mine + others):
        if edit == last:
            continue
        if edit.start <= last.stop:
            return None
        result += lines[max(0, last.stop) : edit.start] + edit.lines
        last = edit
    return b"".join(result + lines[max(0, last.stop) :])


def _is_text(data: bytes) -> bool:
    try:
        return "\0" not in data.decode()
    except UnicodeDecodeError:
        return False


def _edits(old: list[bytes], new: list[bytes]) -> list[_Edit] | None:
    most = min(len(old), len(new))
    head = next((n for n in range(most) if old[n] != new[n]), most)
    tail = next((n for n in range(most - head) if old[-1 - n] != new[-1 - n]), most - head)
    old, new = old[head : len(old) - tail], new[head : len(new) - tail]
    counts = Counter(new)
    if sum(counts[line] for line in old) > WORK_MAX:
        return None
    found = SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
    return [_Edit(head + a, head + b, new[c:d]) for tag, a, b, c, d in found if tag != "equal"]
