"""Tells a program's truncation from the one that the kernel adds to a failed direct write.

When a write with O_DIRECT, AIO or io_uring has failed that would have extended the file, the kernel
truncates the file to the size that it knows. That would cut off what other mounts have appended.
The request looks like that of ftruncate(2). But a program's truncation follows its thread's
capability check ("question"), and the kernel's does not.

The kernel's truncation is refused. It ignores that, and a program that was misjudged gets an error.
Nothing needs undoing: the parts of a write come one by one, so a failed call has written none.

`fuse.handlers.space` handles the one case that cannot be recognised.
"""

from fuse.coherence.write_calls import UNKNOWN

THREADS_MAX = 1024  # remembered for one file


class Truncations:
    """Which threads may be about to truncate one file."""

    __slots__ = ("_has_asked", "_others_may_have")

    def __init__(self) -> None:
        self._has_asked: dict[int, bool] = {}
        self._others_may_have = False

    def note_question(self, pid: int) -> None:
        self._note(pid, has_asked=True)

    def note_unseen_questions(self) -> None:
        """Assume that any thread has made a check: `fuse.runs` or an earlier process answered."""
        self._has_asked.clear()
        self._others_may_have = True

    def note_written(self, pid: int) -> None:
        """Use up the thread's check, which was for this write. Unknown pids are skipped."""
        if pid != UNKNOWN:
            self._note(pid, has_asked=False)

    def note_refused(self, pid: int) -> None:
        """The thread's write has failed, so the kernel's truncation may come next."""
        self._note(pid, has_asked=False)

    def is_of_program(self, pid: int) -> bool:
        """Whether a truncation through a handle is a program's. Uses up the thread's check."""
        has_asked = self._has_asked.get(pid, self._others_may_have)
        self.note_written(pid)
        return has_asked

    def _note(self, pid: int, *, has_asked: bool) -> None:
        if len(self._has_asked) >= THREADS_MAX:
            self.note_unseen_questions()
        self._has_asked[pid] = has_asked
