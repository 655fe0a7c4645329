"""Runs programs at once, each in a process of its own, and collects the calls that they record.

The calling process never touches a mount, so it cannot hang with one. A program records a change
before it makes it, so its history is complete even if a signal ends it. It ends at its first error.
"""

import ctypes
import gc
import json
import mmap
import os
import random
import signal
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import NoReturn

from tests.coherence.history import NEVER, Act, Call, Way
from tests.waiting import pause

LOOK_S = 0.01
KILL_S = 2.0  # for killed programs to end; one that waits for a mount ends when that is aborted
PR_SET_PDEATHSIG, PR_SET_DUMPABLE = 1, 4


@dataclass(frozen=True)
class Place:
    """The scene's directory as one mount shows it. With a `user`, only that user gets in."""

    mount: int
    directory: Path
    user: int | None = None
    is_old: bool = False  # the mount runs the code of another commit


@dataclass(frozen=True)
class Limits:
    """Leading programs end after so many turns, or after that time."""

    turns: float = NEVER
    seconds: float = NEVER
    stuck_s: float = 30.0  # a program that gets nowhere for this long is stuck


class Job:
    """A program to be run: `work(program, **arguments)`. Strings among them go into its name."""

    def __init__(self, work: Callable[..., None], place: Place, **arguments: object) -> None:
        self.work, self.place, self.arguments = work, place, arguments
        words = [value for value in arguments.values() if isinstance(value, str)]
        self.name = " ".join([work.__name__, *words])


class Follower(Job):
    """A program that takes turns for as long as the leading ones do."""


def shared_numbers(count: int) -> memoryview:
    """Numbers that programs started from now on have in common. They begin as 0."""
    return memoryview(mmap.mmap(-1, 8 * count)).cast("d")


class _Signals:
    """What the runner tells all programs."""

    def __init__(self) -> None:
        self.began_at, self.is_over = shared_numbers(1), shared_numbers(1)


class Program:
    """A running job. Its methods without an underscore are for the job's own process."""

    def __init__(self, job: Job, number: int, limits: Limits, signals: _Signals) -> None:
        self.directory = job.place.directory
        self.file = self.directory / "file"
        self.name = f"{job.name} (mount {job.place.mount}, program {number})"
        self._job, self._limits, self._signals = job, limits, signals
        self._log = os.memfd_create("history")
        self._is_ready, self._active_at = shared_numbers(1), shared_numbers(1)
        self._failure: Call | None = None
        self.advance()
        self._pid = os.fork()
        if not self._pid:
            self._work()

    def turns(self, pause_s: float, *, weight: float = 1) -> Iterator[int]:
        """Count turns from 1, once all programs are ready, with random pauses of that mean.

        A turn counts `weight` times towards the limit.
        """
        self._is_ready[0] = True
        while not self._signals.began_at[0]:
            self.advance()
            pause(LOOK_S)
        turn = 0
        while self._goes_on(turn * weight):
            turn += 1
            self.advance()
            yield turn
            pause(random.uniform(0, 2 * pause_s))

    def _goes_on(self, turns: float) -> bool:
        if isinstance(self._job, Follower):
            return not self._signals.is_over[0]
        elapsed_s = monotonic() - self._signals.began_at[0]
        return turns < self._limits.turns and elapsed_s < self._limits.seconds

    def advance(self) -> None:
        """Say that it is not stuck."""
        self._active_at[0] = monotonic()

    def record(self, act: Act, began: float, ended: float, **fields: object) -> None:
        os.write(self._log, json.dumps([act, began, ended, fields]).encode() + b"\n")
        self.advance()

    @contextmanager
    def calling(self, act: Act, **fields: object) -> Iterator[None]:
        """Record the body as one call, which stays unfinished if the body fails."""
        began = monotonic()
        self.record(act, began, NEVER, **fields)
        yield
        self.record(act, began, monotonic(), **fields)

    def _work(self) -> NoReturn:
        try:
            gc.disable()  # the parent's garbage is not ours to finalize
            _become(self._job.place.user)
            self._job.work(self, **self._job.arguments)
        except BaseException as error:  # noqa: BLE001 -- nothing may return into the parent's code
            line = traceback.extract_tb(error.__traceback__)[-1].line
            code = getattr(error, "sqlite_errorname", "")  # its text is the same for many causes
            note = f"{error!r} in `{line}` {code}".rstrip()
            self.record(Act.ERROR, monotonic(), monotonic(), note=note)
        finally:
            os._exit(0)

    # -- in the runner's process

    def _fail(self, act: Act, note: str) -> None:
        began, mount = self._active_at[0], self._job.place.mount
        self._failure = self._failure or Call(act, mount, self.name, began, monotonic(), note=note)

    def _runs(self) -> bool:
        if self._pid:
            ended, status = os.waitpid(self._pid, os.WNOHANG)
            if ended:
                self._pid = 0
            if status:
                self._fail(Act.ERROR, f"ended with code {os.waitstatus_to_exitcode(status)}")
        return bool(self._pid)

    def _calls(self) -> list[Call]:
        calls = {}  # a finished call replaces the record of its beginning
        with open(self._log, "rb") as log:
            log.seek(0)
            for act, began, ended, fields in map(json.loads, log):
                fields["way"] = Way(fields.get("way", Way.CALL))
                mount = self._job.place.mount
                calls[act, began] = Call(Act(act), mount, self.name, began, ended, **fields)
        return [*calls.values(), *filter(None, [self._failure])]


def _become(user: int | None) -> None:
    """Make this process like one that the user has started."""
    if user is not None:
        os.setgroups([])
        os.setgid(user)
        os.setuid(user)
    libc = ctypes.CDLL(None)
    libc.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)  # after setuid its files in /proc would stay root's
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGBUS):
        signal.signal(number, signal.SIG_DFL)
    os.umask(0)


def run(
    jobs: Sequence[Job],
    limits: Limits,
    *,
    meanwhile: Callable[[], None] = lambda: None,
    on_stuck: Callable[[dict[str, int]], None] = lambda pids: None,
) -> list[Call]:
    """Run the jobs until all have ended, or one is stuck.

    `meanwhile` runs in a thread from the first turn on, and followers go on until it returns.
    `on_stuck` gets the pids of the remaining programs by name, before they are killed.
    """
    signals, programs = _Signals(), []
    with ThreadPoolExecutor(1) as pool:
        try:
            for number, job in enumerate(jobs):
                programs.append(Program(job, number, limits, signals))
            waiting = _Waiting(programs, limits.stuck_s)
            if waiting.until(lambda running: all(p._is_ready[0] for p in running)):
                signals.began_at[0] = monotonic()
                beside = pool.submit(meanwhile)
                if waiting.until(lambda running: beside.done() and not any(map(_leads, running))):
                    beside.result()
                    signals.is_over[0] = True
                    waiting.until(lambda running: not running)
            if left := {program.name: program._pid for program in programs if program._runs()}:
                on_stuck(left)
        finally:
            _kill(programs)
    return [call for program in programs for call in program._calls()]


def _leads(program: Program) -> bool:
    return not isinstance(program._job, Follower)


@dataclass
class _Waiting:
    programs: list[Program]
    stuck_s: float

    def until(self, condition: Callable[[list[Program]], bool]) -> bool:
        """Wait for a condition of the running programs. False if one of them is stuck."""
        while not condition(running := [program for program in self.programs if program._runs()]):
            stuck = [p for p in running if monotonic() - p._active_at[0] > self.stuck_s]
            for program in stuck:
                program._fail(Act.STUCK, f"no progress for {self.stuck_s:.0f} s")
            if stuck:
                return False
            pause(LOOK_S)
        return True


def _kill(programs: list[Program]) -> None:
    pids = [program._pid for program in programs if program._runs()]
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    deadline = monotonic() + KILL_S
    while pids and monotonic() < deadline:
        pause(LOOK_S)
        pids = [pid for pid in pids if not os.waitpid(pid, os.WNOHANG)[0]]
