"""The process of `dfs drive run`: an engine for each folder, for as long as that can be used.

An engine begins again from its database when its settings or rules change, when the machine has
slept, and after an error of the folder or the database. So a folder may be unmounted and come back.
"""

import os
import sqlite3
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

import trio
from filelock import Timeout
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.remote.drive.choices import Followed
from dfs.remote.drive.engine import Engine, Setup
from dfs.remote.drive.real import encrypted, memory, settings, shares, watcher
from dfs.remote.drive.real.folder import RealFolder
from dfs.remote.drive.real.journal import Journal
from dfs.remote.drive.real.machine import Connection, Limit, RealEnv
from dfs.remote.drive.real.neighbours import Neighbours
from dfs.remote.drive.real.settings import FolderSettings, Own, Report
from dfs.remote.drive.status import Status

POLL_S = 0.5  # for orders and changed settings
PUBLISH_S = 0.25
AGAIN_S = 2.0  # after an error
SLEPT_S = 10.0
ORDERS_SHOWN = 50
WAITING_THREADS = 2  # of each folder: for events, and for the feed
GONE = (
    "the folder or its .dfs is gone, and nothing is deleted meanwhile; "
    "mount its disk, or `dfs drive add` it where it is now"
)
TAKEN = "another `dfs drive` syncs this folder, and this one takes over when that ends"
Show = Callable[[str, Status], None]


class Syncer:
    """Keeps one folder synced. `show` gets its status when that may have changed."""

    def __init__(self, folder: str | bytes, limits: tuple[Limit, Limit], show: Show) -> None:
        self._own, self._limits, self._show = Own(folder), limits, show
        self._env = RealEnv()
        self._outer = self._own.outer()
        self._followed: dict[object, Followed] = {}  # of the neighbours, by their files' marks
        self._orders = deque[str](maxlen=ORDERS_SHOWN)
        self._describe: Callable[[], Status] | None = None
        self._is_due = trio.Event()
        self._published: Report | None = None
        self._login: tuple[object, object] = None, None
        self._key_path: Path | None = None
        self._waiting: tuple[str, ...] = ()  # the neighbours that have started this one
        self.failure: Failure | None = None

    async def run(self) -> NoReturn:
        while True:
            if await self.attempt(once=False) is not None:
                await trio.sleep(AGAIN_S)

    async def attempt(self, *, once: bool) -> Status | None:
        """Run an engine. Returns the status with which it has ended; None if it shall begin again.

        Raises Timeout with `once` if another process syncs the folder.
        """
        try:
            with self._own.locked():
                status = await self._locked(once=once)
                if status is not None:
                    self._publish(status)
                return status
        except Timeout:
            if once:
                raise
            status = Status("stopped", TAKEN)
        except OSError as error:
            status = Status("stopped", _explained(error))
        self._show(self._own.folder, status)
        return status

    async def _locked(self, *, once: bool) -> Status | None:
        status: Status | None
        try:
            self._key_path = encrypted.key_path(self._own.read())
            marks, wanted = self._marks(), self._own.read()
            status = Status("paused", "`dfs drive resume` goes on")
            if not self._own.is_paused():
                status = await self._sync(wanted, marks, once=once)
        except (OSError, sqlite3.Error, Failure, ExceptionGroup) as error:
            status = Status("stopped", _explained(error))
        return status

    async def _sync(self, wanted: FolderSettings, marks: object, *, once: bool) -> Status | None:
        key = encrypted.key_of(wanted)
        machine, folder = settings.read_machine(), RealFolder(self._own.folder)
        connection = Connection(wanted.url, machine.token_for(wanted.url), *self._limits)
        find: Callable[[bytes], Awaitable[list[int]]] = connection.find
        if self._outer is not None:
            accepted = self._own.accepted()
            if accepted is None or not self._own.is_accepted():  # another has taken its name
                return Status("stopped", shares.STRAY)
            self._own.remember_name()
            find = partial(shares.offered_tops, connection.rest, accepted)
        rules, status = self._own.rules(wanted.excluded, folder.refusal), None
        neighbours = Neighbours(self._own, self._sync_neighbour if once else None, self._waiting)
        with closing(_connect(self._own.database)) as database, closing(connection.rest):
            connection.is_current = lambda: self._marks() == marks
            setup = Setup(
                env=self._env,
                folder=folder,
                database=database,
                transport=connection,
                rules=rules,
                device=machine.device,
                top=wanted.top,
                path=wanted.path,
                find=find,
                remember=partial(self._remember, wanted),
                report=self._changed,
                followed=self._own.followed(),
                keep_followed=self._own.keep_followed,
                is_share=self._outer is not None,
                neighbours=self._neighbours,
                record=Journal(self._own).add,
                key=key,
                finder=neighbours,
            )
            async with trio.open_nursery() as nursery:
                engine = Engine(setup, nursery)
                self._take_orders(engine)
                self._is_due = trio.Event()
                self._publish(Status("syncing"))
                nursery.start_soon(self._keep_publishing, engine)
                nursery.start_soon(self._obey, engine, marks, nursery.cancel_scope)
                if not once:
                    nursery.start_soon(memory.trim_when_idle, engine.drop_caches)
                    await nursery.start(
                        watcher.watch, self._own.folder, engine.hint, engine.renamed
                    )
                await engine.run(once=once)
                status = shares.with_strays(self._own, engine.status())
                self.failure = engine.failure
                nursery.cancel_scope.cancel()
        return status

    async def _sync_neighbour(self, neighbour: Own) -> None:
        """Sync the folder into which something has moved, unless a running client does that."""
        other = Syncer(neighbour.folder, self._limits, self._show)
        other._waiting = (*self._waiting, self._own.folder)
        with suppress(Timeout):
            while await other.attempt(once=True) is None:
                pass

    def _neighbours(self) -> list[Followed]:
        outer = self._outer or self._own
        others = (one for one in (outer, *outer.shares()) if one.folder != self._own.folder)
        by_mark = {_mark(one.followed_path): one for one in others}
        self._followed = {
            mark: self._followed.get(mark) or one.followed() for mark, one in by_mark.items()
        }
        return [one for one in self._followed.values() if one.ignored]

    def _remember(self, known: FolderSettings, top: int, path: bytes) -> None:
        """Another synced folder may have taken this one's place meanwhile."""
        if (top, path) != (known.top, known.path) and self._own.read().top == known.top:
            self._own.write(replace(self._own.read(), top=top, path=path))
            known.top, known.path = top, path

    def _marks(self) -> object:
        """Return what changes when the engine has to begin again."""
        self._follow_machine()
        folders = filter(None, (self._own, self._outer))
        files = [(_mark(one.settings_path), _mark(one.ignore_path)) for one in folders]
        key = self._key_path and _mark(self._key_path)
        return files, _mark(self._own.mark_path) is None, self._login[1], key

    def _follow_machine(self) -> None:
        """This precedes each request, so a new limit holds as soon as its command has returned."""
        if self._login[0] != (mark := _mark(settings.machine_path())):
            machine = settings.read_machine()
            self._login = mark, (machine.tokens, machine.device)
            self._limits[0].bytes_per_s, self._limits[1].bytes_per_s = machine.up, machine.down

    async def _obey(self, engine: Engine, marks: object, scope: trio.CancelScope) -> None:
        while True:
            offset_s = self._env.wall_ns() / 1e9 - self._env.monotonic()  # which stops in sleep
            await trio.sleep(POLL_S)
            has_slept = abs(self._env.wall_ns() / 1e9 - self._env.monotonic() - offset_s) > SLEPT_S
            if has_slept or self._marks() != marks:
                await trio.sleep(POLL_S)  # an editor may be in the middle of saving the rules
                scope.cancel()
                return
            self._take_orders(engine)
            if engine.phase == "syncing":  # requests make progress that the engine does not see
                self._changed(engine.status)

    def _take_orders(self, engine: Engine) -> None:
        for name, order in self._own.take_orders().items():
            if order.kind == "confirm":
                engine.confirm(order.numbers, order.top, order.changes)
            elif order.kind == "undo":
                engine.undo()
            engine.check_all()
            self._orders.append(name)

    def _changed(self, describe: Callable[[], Status]) -> None:
        self._describe = describe
        self._is_due.set()

    async def _keep_publishing(self, engine: Engine) -> NoReturn:
        """A long list of files takes a fiftieth of the time, but does not delay a sync's end."""
        next_s, phase = trio.current_time(), engine.phase
        while True:
            await self._is_due.wait()
            began_s = trio.current_time()
            if began_s >= next_s or engine.phase not in (phase, "syncing"):
                assert self._describe is not None
                self._is_due, phase = trio.Event(), engine.phase
                self._publish(shares.with_strays(self._own, self._describe()))
                next_s = began_s + 50 * (trio.current_time() - began_s)
            await trio.sleep(PUBLISH_S)

    def _publish(self, status: Status) -> None:
        report = Report(status, list(self._orders))
        if report != self._published:
            self._own.report(report)
        self._published = report
        self._show(self._own.folder, status)


def last_status(own: Own) -> Status:
    """Return what a folder's client has last reported, or why there is none."""
    if not own.settings_path.exists():
        return Status("stopped", GONE)
    report = own.last_report()
    last = Status("syncing") if report is None else report.status
    if own.is_paused():
        return replace(last, phase="paused", message="`dfs drive resume` goes on")
    with suppress(OSError):
        if own.is_running() or last.phase == "stopped":
            return last
    since = "" if report is None else f'; its last state was "{last.phase}"'
    return replace(last, phase="stopped", message=f"`dfs drive run` is not running{since}")


async def run_all(show: Show) -> NoReturn:
    """Sync the machine's folders, also those that are added later, until cancelled."""
    limits, scopes = (Limit(), Limit()), dict[str, trio.CancelScope]()
    threads = trio.to_thread.current_default_thread_limiter()
    spare_threads = threads.total_tokens

    async def run_one(folder: str, scope: trio.CancelScope) -> None:
        with scope:
            await Syncer(folder, limits, show).run()

    async with trio.open_nursery() as nursery:
        while True:
            folders = [own.folder for own in settings.synced_folders()]
            threads.total_tokens = spare_threads + WAITING_THREADS * len(folders)
            for folder in [folder for folder in scopes if folder not in folders]:
                scopes.pop(folder).cancel()
            for folder in (folder for folder in folders if folder not in scopes):
                scopes[folder] = trio.CancelScope()
                nursery.start_soon(run_one, folder, scopes[folder])
            await trio.sleep(2 * POLL_S)
    raise AssertionError("only cancelling ends it")


def _connect(path: Path) -> sqlite3.Connection:
    os.close(os.open(path, os.O_RDONLY | os.O_CREAT, 0o600))  # it has the texts for merging
    database = sqlite3.connect(path)
    try:
        for setting in (
            "locking_mode=EXCLUSIVE",
            "journal_mode=WAL",
            "synchronous=FULL",
            "fullfsync=1",
            "secure_delete=1",
        ):
            database.execute(f"PRAGMA {setting}")
        database.execute("PRAGMA cache_size=-16000")
    except sqlite3.Error:
        database.close()
        raise
    return database


def _mark(path: Path) -> object:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_size


def _leaves(error: BaseException) -> Iterator[BaseException]:
    for one in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        yield from _leaves(one)
    if not isinstance(error, BaseExceptionGroup):
        yield error


def _explained(group: BaseException) -> str:
    """Return why a folder cannot be synced. Raises what is a fault of the program."""
    errors = list(_leaves(group))
    if not all(isinstance(one, OSError | sqlite3.DatabaseError | Failure) for one in errors):
        raise group
    error = errors[0]
    if isinstance(error, Failure):
        return error.message
    if isinstance(error, OSError):
        is_gone = isinstance(error, FileNotFoundError | NotADirectoryError)
        return GONE if is_gone else f"the folder cannot be used: {error.strerror}"
    if getattr(error, "sqlite_errorname", "") in ("SQLITE_CORRUPT", "SQLITE_NOTADB"):
        return ".dfs/state.db is damaged: remove it, and all files are compared anew"
    return f"its database cannot be written: {error}"
