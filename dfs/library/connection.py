"""Runs a backend in a thread with its own trio loop, for callers in any thread or event loop.

The session's heartbeats and lease recalls go on however long the caller computes. Each process has
its own loop: a child made by fork connects anew, and never touches what it has inherited. The loop
ends when the connection is closed or collected, or when the process exits.
"""

import atexit
import errno
import logging
import os
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any

import trio

from dfs.errors import Code, Failure
from dfs.library.backend import Backend
from dfs.library.location import Location

log = logging.getLogger(__name__)

type Work[T] = Callable[[Backend], Awaitable[T]]


def os_error(failure: Failure, path: str | None = None, other: str | None = None) -> OSError:
    """Return the subclass of OSError for a failure."""
    plain = os.strerror(failure.errno)
    is_plain = failure.code is Code.ERRNO and path is not None and failure.message.endswith(plain)
    text = plain if is_plain else failure.message
    if path is None:
        return OSError(failure.errno, text)
    return OSError(failure.errno, text, path, None, other)


def _closed() -> Failure:
    return Failure(Code.ERRNO, "the connection is closed", errno=errno.EBADF)


class Loop:
    """One thread with one connected backend. `files` are closed before it ends."""

    def __init__(self, opening: AbstractAsyncContextManager[Backend]) -> None:
        self.files = weakref.WeakSet[Any]()
        self.ended = Future[None]()
        self.ended.set_running_or_notify_cancel()  # so that no waiter cancels it
        self.is_over = False
        self._opening, self._pid = opening, os.getpid()
        self._backend: Backend | None = None
        self._error: Exception | None = None
        self._scopes: dict[trio.CancelScope, None] = {}
        self._connecting = trio.CancelScope()
        self._ready, self._stop, self._idle = trio.Event(), trio.Event(), trio.Event()
        self._started = threading.Event()
        self._thread = threading.Thread(target=self._run, name="dfs", daemon=True)
        self._thread.start()
        self._started.wait()
        atexit.register(self.close)
        # The workers of multiprocessing end without atexit. Their leases would hold others up.
        util = sys.modules.get("multiprocessing.util")
        self._at_worker_exit = util and util.Finalize(None, self.close, exitpriority=0)

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that runs the loop."""
        return self._pid != os.getpid()

    @property
    def is_current(self) -> bool:
        """Whether this is the loop's thread. The garbage collector may run finalizers there."""
        return threading.get_ident() == self._thread.ident and not self.is_inherited

    def submit[T](self, work: Work[T], *, is_shielded: bool = False) -> Future[T]:
        """Begin work. Cancelling the future cancels it, unless it `is_shielded`."""
        future, scope = Future[T](), trio.CancelScope()
        if self.is_inherited:
            text = "the file was opened before a fork: open it again in this process"
            raise Failure(Code.ERRNO, text, errno=errno.EBADF)
        if is_shielded:
            future.set_running_or_notify_cancel()
        future.add_done_callback(lambda done: done.cancelled() and self._soon(scope.cancel))
        if not self._soon(self._begin, work, future, scope):
            raise self._error or _closed()
        return future

    def stop(self) -> None:
        """Cancel what is in progress and end the session, without waiting."""
        if not self.is_inherited:
            self._soon(self._begin_to_stop)

    def close(self) -> None:
        """Close the files, and wait until the session has ended. Raises the first file's error."""
        if self.is_inherited:
            return
        errors = list[OSError]()
        for file in list(self.files):
            try:
                file.close()
            except OSError as error:
                errors.append(error)
        self.stop()
        self.ended.result()
        if errors:
            raise errors[0]

    def _soon(self, call: Callable[..., object], *arguments: object) -> bool:
        try:
            self._token.run_sync_soon(call, *arguments)
        except trio.RunFinishedError:
            return False
        return True

    # -- in the loop's thread

    def _run(self) -> None:
        try:
            trio.run(self._main)
        finally:
            self.is_over = True
            self._started.set()
            self.ended.set_result(None)
            atexit.unregister(self.close)
            if finalizer := getattr(self, "_at_worker_exit", None):
                finalizer.cancel()

    async def _main(self) -> None:
        async with trio.open_nursery() as self._nursery:
            self._token = trio.lowlevel.current_trio_token()
            self._started.set()
            try:
                with self._connecting:
                    async with self._opening as self._backend:
                        self._ready.set()
                        await self._stop.wait()
                        while self._scopes:
                            await self._idle.wait()
            except Exception as error:  # callers get it from each of their calls
                self._error = error
                if self._backend is not None and not isinstance(error, Failure):
                    raise
            finally:
                self._begin_to_stop()
                self._ready.set()

    def _begin_to_stop(self) -> None:
        self.is_over = True
        self._stop.set()
        if self._backend is None:
            self._connecting.cancel()
        for scope in self._scopes:
            scope.cancel()

    def _begin[T](self, work: Work[T], future: Future[T], scope: trio.CancelScope) -> None:
        if self.is_over:
            self._fail(future, self._error or _closed())
        else:
            self._scopes[scope] = None
            self._nursery.start_soon(self._do, work, future, scope)

    async def _do[T](self, work: Work[T], future: Future[T], scope: trio.CancelScope) -> None:
        try:
            with scope:
                if not self._ready.is_set():
                    await self._ready.wait()
                if self._backend is not None and not self.is_over:
                    result = await work(self._backend)
                    with suppress(InvalidStateError):  # cancelled meanwhile
                        future.set_result(result)
                    return
            self._fail(future, self._error or _closed())
        except Exception as error:  # the caller raises it
            log.debug("a call has failed", exc_info=error)
            self._fail(future, error)
        finally:
            del self._scopes[scope]
            if self.is_over and not self._scopes:
                self._idle.set()

    def _fail[T](self, future: Future[T], error: Exception) -> None:
        with suppress(InvalidStateError):
            future.set_exception(error)


class Connection:
    """The loops of one location, by process. It connects at its first use in each of them."""

    def __init__(self, location: Location, timeout_s: float | None) -> None:
        if timeout_s is not None and not timeout_s > 0:
            raise ValueError(f"timeout must be a positive number of seconds, not {timeout_s!r}")
        self.location, self.timeout_s = location, timeout_s
        self._loops: dict[int, Loop] = {}
        self._locks: dict[int, threading.RLock] = {}  # an inherited one may be held for ever
        self._is_closed = False

    def loop(self) -> Loop:
        """Return this process's loop. One that could not connect is replaced."""
        pid = os.getpid()
        with self._locks.setdefault(pid, threading.RLock()):
            if self._is_closed:
                raise _closed()
            if pid not in self._loops or self._loops[pid].is_over:
                self._loops[pid] = Loop(self._opening())
                weakref.finalize(self, self._loops[pid].stop).atexit = False
            return self._loops[pid]

    def detach(self) -> Loop | None:
        """Refuse further calls. Returns this process's loop, which the caller ends."""
        pid = os.getpid()
        with self._locks.setdefault(pid, threading.RLock()):
            self._is_closed = True
            return self._loops.get(pid)

    def _opening(self) -> AbstractAsyncContextManager[Backend]:
        if self.location.encrypted:
            from dfs.library.encrypted import open_encrypted

            return open_encrypted(self._opening_plain(), self.location)
        return self._opening_plain()

    def _opening_plain(self) -> AbstractAsyncContextManager[Backend]:
        if self.location.url:
            from dfs.library.web import open_web

            return open_web(self.location.url, self.location.token, self.timeout_s)
        from dfs.library.cluster import open_cluster

        return open_cluster(self.location.config, self.timeout_s)
