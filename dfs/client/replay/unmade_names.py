"""The names that programs have made and a replay has left out: rule J11.

Such a name may be a lock, as with `mkdir` or git's `index.lock`. Its maker will remove or rename it
when it is done, and by then the name is somebody else's. That call fails, once: a person who tidies
up cannot be told from the program.
"""

import errno
from collections.abc import Iterable

from dfs.client.replay.journal import Change, Entry
from dfs.errors import Code, Failure, quoted
from dfs.messages import operations as ops

_VACATING = (ops.Unlink, ops.RemoveDirectory, ops.Rename)
_MAKING = (ops.Create, ops.MakeDirectory, ops.MakeNode, ops.MakeSymlink, ops.MakeLink)


class UnmadeNames:
    """Those of one mount. They are kept for as long as its rescue folders exist."""

    def __init__(self) -> None:
        self.makers: dict[tuple[int, bytes], int] = {}  # uids, by directory and name

    def add(self, left_out: Iterable[Entry]) -> None:
        for entry in left_out:
            if not isinstance(entry, Change):
                continue
            operation = entry.numbered.operation
            if isinstance(operation, _VACATING):
                self.makers.pop((operation.parent, operation.name), None)
            if isinstance(operation, _MAKING):
                self.makers[operation.parent, operation.name] = operation.caller.uid
            elif isinstance(operation, ops.Rename) and entry.found[1] is None:
                self.makers[operation.new_parent, operation.new_name] = operation.caller.uid

    def check(self, operation: ops.Operation) -> None:
        """Raise EIO if the operation's caller takes another's name for its own."""
        if isinstance(operation, _VACATING):
            at = operation.parent, operation.name
            if self.makers.get(at) == operation.caller.uid:
                del self.makers[at]
                text = f"{quoted(operation.name)} is not what this user made before an outage"
                raise Failure(Code.NO_SESSION, text, errno=errno.EIO)

    def note_done(self, operation: ops.Operation) -> None:
        """A name that the mount has made again is its own."""
        if isinstance(operation, _MAKING):
            self.makers.pop((operation.parent, operation.name), None)
        elif isinstance(operation, ops.Rename):
            self.makers.pop((operation.new_parent, operation.new_name), None)
