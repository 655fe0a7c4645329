"""Counts the write errors of one file, and decides which calls report them.

An error is counted when a packet, a commit or a sync fails for good. The data is gone then, as with
a local file system, and programs have to hear of it:

- `write` reports it once per handle, and does not take its data;
- `sync` reports it once per handle, whatever `write` and `flush` have said: only a successful
  fsync promises that all data is safe;
- `flush` reports it until the handle's `sync` has: the kernel flushes at each close of a
  descriptor, also of a duplicate in another process that ends and looks at no error;
- `close` reports it when no other call on the handle has.

A handle reports errors from the time while it was open for writing. If no `write` or `sync` has
reported an error, the next `sync` does, even of a handle that another program opens later.
"""

from dfs.errors import SAVED_ASIDE, Failure
from dfs.net.rpc.calls import copy_of


class WriteErrors:
    """One file's errors. They outlive its handles."""

    __slots__ = ("_newest", "count", "losses", "raised", "reported")

    def __init__(self) -> None:
        self.count = 0  # of all failures: chunks may have leftovers after each
        self.losses = 0  # those that have lost accepted data
        self.reported = 0  # up to which of the losses a `write` or `sync` has reported
        self.raised = 0  # up to which of them any call has, even one whose errors are often ignored
        self._newest: Failure | None = None

    def add(self, failure: Failure) -> None:
        if failure.detail != SAVED_ASIDE or self.reported == self.losses:  # or it would hide a loss
            self._newest = failure
        self.count += 1
        self.losses += 1

    def note_refusal(self) -> None:
        """Data has failed that no program takes for written (J16)."""
        self.count += 1

    def newest(self) -> Failure:
        """Return the last loss, as a new exception each time."""
        assert self._newest is not None, "no write error"
        return copy_of(self._newest)

    def raise_unreported(self) -> None:
        """Raise what no `write` or `sync` has reported yet."""
        if self.reported < self.losses:
            self.reported = self.raised = self.losses
            raise self.newest()


class ErrorCursor:
    """How far one handle has reported. The methods raise Failure for errors that are new to it."""

    def __init__(self, errors: WriteErrors) -> None:
        self._errors = errors
        self._opened_at = errors.losses
        self._by_write = self._by_any = errors.losses
        self._by_sync = errors.reported

    @property
    def fails_write(self) -> bool:
        """Whether the next write has to report an error."""
        return self._by_write < self._errors.losses

    @property
    def fails_sync(self) -> bool:
        return self._by_sync < self._errors.losses

    def before_write(self) -> None:
        if self._by_write < self._errors.losses:
            self._by_write = self._errors.losses
            self._report()

    def after_flush(self) -> None:
        if max(self._by_sync, self._opened_at) < self._errors.losses:
            self._raise()

    def after_sync(self) -> None:
        if self.fails_sync:
            self._by_sync = self._by_write = self._errors.losses
            self._report()

    def at_close(self) -> None:
        if self._by_any < self._errors.losses:
            self._raise()

    def _report(self) -> None:
        self._errors.reported = self._errors.losses
        self._raise()

    def _raise(self) -> None:
        self._by_any = self._errors.raised = self._errors.losses
        raise self._errors.newest()
