"""Changes of a text, and their transformation. Pure. `static/operations.js` is its twin.

An operation is a list of steps over code points: a positive number keeps so many, a negative one
deletes them, and a string is inserted. What follows the last step stays.
"""

from bisect import bisect_left
from collections.abc import Sequence
from difflib import SequenceMatcher

Step = int | str
Operation = Sequence[Step]
LINES_COMPARED = 2000  # more changed lines are replaced as one piece
_REST = 2**62


def applied(text: str, operation: Operation) -> str:
    """Raises ValueError if the operation is for a longer text."""
    parts, at = list[str](), 0
    for step in operation:
        if isinstance(step, str):
            parts.append(step)
        else:
            parts.append(text[at : at + max(0, step)])
            at += abs(step)
    if at > len(text):
        raise ValueError("the change reaches beyond the text")
    return "".join((*parts, text[at:]))


def _add(steps: list[Step], step: Step) -> None:
    match steps[-1:], step:
        case [str(last)], str(more):
            steps[-1] = last + more
        case [int(count)], int(added) if count * added > 0:
            steps[-1] = count + added
        case _ if step:
            steps.append(step)


def _in_common(a: str, b: str) -> int:
    """Return the length of the common beginning."""
    return bisect_left(range(1, min(len(a), len(b)) + 1), True, key=lambda end: a[:end] != b[:end])


def transformed(first: Operation, second: Operation) -> tuple[list[Step], list[Step]]:
    """Return each of two operations on one text as it applies after the other.

    If both insert at one place, the text of `first` comes first.
    """
    left = [[step for step in reversed(one) if step] for one in (first, second)]
    results: tuple[list[Step], list[Step]] = [], []
    while left[0] or left[1]:
        a, b = (steps[-1] if steps else _REST for steps in left)
        if isinstance(a, str) or isinstance(b, str):
            side = 0 if isinstance(a, str) else 1
            _add(results[side], text := str(left[side].pop()))
            _add(results[1 - side], len(text))
            continue
        count = min(abs(a), abs(b))
        for steps, own, other, result in ((left[0], a, b, results[0]), (left[1], b, a, results[1])):
            done = count if own > 0 else -count
            _add(result, done if other > 0 else 0)
            steps[-1:] = [own - done] if steps and own != done else []
    return results


def difference(old: str, new: str) -> list[Step]:
    """Return an operation that leads from one text to the other, and keeps the lines that stay."""
    start = _in_common(old, new)
    end = _in_common(old[start:][::-1], new[start:][::-1])
    a, b = old[start : len(old) - end], new[start : len(new) - end]
    before, after, steps = a.splitlines(True), b.splitlines(True), list[Step]()
    if max(len(before), len(after)) > LINES_COMPARED:
        before, after = [a], [b]
    _add(steps, start)
    for kind, low, high, new_low, new_high in SequenceMatcher(None, before, after).get_opcodes():
        length = sum(map(len, before[low:high]))
        _add(steps, length if kind == "equal" else -length)
        _add(steps, "" if kind == "equal" else "".join(after[new_low:new_high]))
    return steps


def moved(place: int, operation: Operation) -> int:
    """Return where a place is after an operation. It stays before what is inserted there."""
    first = transformed([place, "|"], operation)[0][0]
    return first if isinstance(first, int) else 0


def end_of(operation: Operation) -> int:
    """Return the place after an operation's last step, in the changed text."""
    return sum(len(step) if isinstance(step, str) else max(0, step) for step in operation)
