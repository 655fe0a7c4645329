"""Drains a chunkserver or a disk, and waits until it is empty.

The leader does the work, whether this command waits or not. The command checks the progress every
`watch_interval_s`. On a terminal a bar shows the finished chunks, the rate, and the remaining time
according to the last minutes. Before anything has moved, the remaining time is "unknown".
"""

from __future__ import annotations

import errno
import shlex
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dfs.admin.overview import Overview, change, look
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.output import counted, duration
from dfs.cli.target import CommandSession
from dfs.errors import Code, Failure, printable
from dfs.messages.cluster import ServerMode, ServerRepair, SetServerMode

if TYPE_CHECKING:
    from rich.console import Console

WINDOW_S = 180.0  # period over which the rate is measured
PLAIN_STEP_PERCENT = 10  # without a terminal, a line is printed after each such step


@dataclass(frozen=True)
class Drained:
    """The server that is drained, or one of its disks."""

    server: int
    disk: str = ""

    @property
    def name(self) -> str:
        server = f"chunkserver {self.server}"
        return f"disk {self.disk} of {server}" if self.disk else server

    def command(self, verb: str) -> str:
        """Return the command for another action on it."""
        if self.disk:
            return f"dfs disk {verb} {self.server} {shlex.quote(self.disk)}"
        return f"dfs node {verb} {self.server}"


class DrainRate:
    """The rate at which chunks leave, measured recently."""

    def __init__(self, window_s: float = WINDOW_S) -> None:
        self._window_s = window_s
        self._seen: deque[tuple[float, int]] = deque()  # (time, left), oldest first

    def see(self, now_s: float, left: int) -> None:
        """Record how many chunks are left now."""
        self._seen.append((now_s, left))
        while now_s - self._seen[0][0] > self._window_s:
            self._seen.popleft()

    @property
    def per_s(self) -> float:
        """Chunks per second; 0 if none has left."""
        (began, had), (now, left) = self._seen[0], self._seen[-1]
        return max(0.0, (had - left) / (now - began)) if now > began else 0.0

    @property
    def time_left_s(self) -> float | None:
        """The remaining time, or None if unknown."""
        return self._seen[-1][1] / self.per_s if self.per_s > 0 else None

    def words(self) -> str:
        """Return text like `12 chunks/min, about 3 min left`."""
        left_s = self.time_left_s
        if left_s is None:
            return "time left unknown"
        per_s = self.per_s
        rate = f"{per_s:.0f} chunks/s" if per_s >= 2 else f"{60 * per_s:.1f} chunks/min"
        return f"{rate}, about {duration(left_s)} left"


Show = Callable[[int, int, str, str], None]  # chunks left, total, rate, and why none can leave


async def drain(session: CommandSession, what: Drained, holds: int | None, *, wait: bool) -> int:
    """Start the drain. With `wait`, return when it is empty. `holds`: None if unknown."""
    await change(session, SetServerMode(what.server, ServerMode.DRAINING, what.disk))
    if not wait:
        to_go = "how much it holds is not known now" if holds is None else _to_go(holds)
        output.line(f"{what.name} is being drained: {to_go}")
        return Exit.OK
    with _goes_on(what), shown(what.name) as show:
        empty = await until_empty(session, what, show)
    if not empty:
        text = f"{what.name} is not being drained any more: somebody took that back"
        raise Failure(Code.ERRNO, text, errno=errno.ECANCELED)
    output.line(f"{what.name} is empty")
    return Exit.OK


def _to_go(chunks: int) -> str:
    return f"{counted(chunks, 'chunk')} to go"


async def until_empty(session: CommandSession, what: Drained, show: Show) -> bool:
    """Return when no chunk is left there, or False when it is not being drained any more.

    If no server reports the disk, because its server is away or the leader is new, this keeps
    waiting.
    """
    pace, total, missed = DrainRate(), 0, False
    while True:
        view = await look(session)
        said = said_of(view, what)
        if said is None:
            return False
        if said.unseen and not missed:
            output.remark(f"{what.name} is not reported just now: waiting until it is")
        missed = said.unseen
        if not missed:
            left = said.replicas
            pace.see(session.env.clock.monotonic(), left)
            total = max(total, left)
            show(left, total, pace.words(), view.repair.stuck if view.repair is not None else "")
            if left == 0:
                return True
        await session.env.clock.sleep(session.settings.limits.watch_interval_s)


def said_of(view: Overview, what: Drained) -> ServerRepair | None:
    """Return the leader's data about the drain, or None if there is no drain."""
    for said in view.repair.servers if view.repair is not None else ():
        if (said.server, said.disk) == (what.server, what.disk):
            return said if said.mode == ServerMode.DRAINING else None
    return None


@contextmanager
def _goes_on(what: Drained) -> Iterator[None]:
    """If the user stops waiting, say that the drain continues."""
    try:
        yield
    except KeyboardInterrupt, Failure:
        again, back = what.command("drain"), what.command("back")
        goes_on = f"the drain goes on; `{again} --wait` waits again, `{back}` takes it back"
        output.remark(f"{what.name}: {goes_on}")
        raise


# -- output


@contextmanager
def shown(name: str, console: Console | None = None) -> Iterator[Show]:
    """Show a bar if standard error is a terminal, and otherwise a line now and then."""
    if console is None and not sys.stderr.isatty():
        yield _plain(name)
        return
    with _bar(name, console) as show:
        yield show


def _words(pace: str, stuck: str) -> str:
    return f"{pace}; repair cannot go on: {stuck}" if stuck else pace


def _plain(name: str) -> Show:
    shown_step, reason = -1, ""

    def show(left: int, total: int, pace: str, stuck: str) -> None:
        nonlocal shown_step, reason
        step = 100 * (total - left) // max(1, total) // PLAIN_STEP_PERCENT
        if step > shown_step or (stuck and not reason):
            words = _words(pace, stuck)
            output.remark(f"{name}: {left} of {counted(total, 'chunk')} to go; {words}")
        shown_step, reason = max(shown_step, step), stuck

    return show


@contextmanager
def _bar(name: str, console: Console | None) -> Iterator[Show]:
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    columns = (
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        MofNCompleteColumn(),
        TextColumn("{task.fields[words]}", markup=False),
    )
    with Progress(*columns, console=console or Console(stderr=True), transient=True) as rich:
        task = rich.add_task(printable(name), total=None, words="")

        def show(left: int, total: int, pace: str, stuck: str) -> None:
            words = printable(_words(pace, stuck))
            rich.update(task, completed=total - left, total=total, words=words)

        yield show
