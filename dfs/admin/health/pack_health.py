"""Judges packs and storage classes, for `dfs.admin.health.assessment`.

A coded pack gets the codes of a chunk that is in as much danger, so monitors need no new ones.
"""

from collections.abc import Iterator

from dfs.admin.formatting import counted
from dfs.admin.health.findings import Finding, State
from dfs.messages.classes import PackStatus

# By `ClassProblem.kind`: the code, and the remedy.
_PROBLEMS = {
    "key": ("CLASS_KEY_MISSING", "; put its file back into `keys_dir`"),
    "bucket": ("BUCKET_FAILING", ""),
    "data": ("UNREADABLE", "; `dfs fsck` names the files"),
    "jobs": ("PACKING_FAILS", ""),
}


def of_pieces(packs: PackStatus) -> Iterator[Finding]:
    fewer = packs.lacking - packs.endangered - packs.unreadable
    for count, state, code, text in (
        (packs.unreadable, State.ENDANGERED, "UNREADABLE", "cannot be read: too few pieces are up"),
        (packs.endangered, State.ENDANGERED, "LAST_COPY", "without a piece to spare"),
        (fewer, State.DEGRADED, "LACKS_COPIES", "with fewer pieces than wanted"),
    ):
        if count > 0:
            yield Finding(state, code, f"{counted(count, 'pack')} {text}")


def of_classes(packs: PackStatus) -> Iterator[Finding]:
    if packs.is_counting:
        yield Finding(State.DEGRADED, "GATHERING", "a new leader has not judged its packs yet")
    for note in packs.notes:
        yield Finding(State.SAFE, "NOT_ENCRYPTED", f"class {note.name}: {note.text}")
    for problem in packs.problems:
        code, remedy = _PROBLEMS.get(problem.kind, _PROBLEMS["jobs"])
        remedy = f"; {problem.remedy}" if problem.remedy else remedy
        if problem.kind == "data":
            state, effect = State.ENDANGERED, "some of its files cannot be read: "
        elif problem.is_unreadable:
            state, effect = State.ENDANGERED, "its packed files cannot be read: "
        else:
            state, effect = State.DEGRADED, "its jobs keep failing: " * (code == "PACKING_FAILS")
        about = f"class {problem.name}: " if problem.name else ""
        yield Finding(state, code, f"{about}{effect}{problem.text}{remedy}", problem.name)
