"""Passes the operating system's events for a folder on, as hints for the scanner (D9).

Events come from `inotify` on Linux, and from watchfiles elsewhere. After any failure the watcher
asks for a full scan, and begins again. Where it cannot work at all, that amounts to polling.
"""

import logging
import os
import platform
import threading
from collections.abc import Callable, Iterator
from typing import NoReturn

import trio

from dfs.remote.drive.real import inotify
from dfs.remote.drive.seams import OWN
from dfs.tasks import backoff

log = logging.getLogger(__name__)

# Under WSL the library polls, since changes by programs of Windows cause no events.
USES_INOTIFY = platform.system() == "Linux" and "microsoft" not in platform.release().lower()
STEP_MS, BATCH_MS = 50, 200
START_MS = 300  # after which the watcher says that it has begun; less costs an idle client time
PAUSE_S, PAUSE_MAX_S = 0.5, 30.0
UNDECODABLE = "Unable to decode path"  # the library's words


async def watch(
    path: str,
    hint: Callable[[list[bytes]], None],
    renamed: Callable[[list[tuple[bytes, bytes]]], None] | None = None,
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> NoReturn:
    """Watch a real path until cancelled. It has started once no later event can be missed."""
    stop, has_begun, ready = threading.Event(), threading.Event(), trio.Event()
    failed_starts = 0
    token = trio.lowlevel.current_trio_token()
    skips = False  # unreadable directories; that also hides the lack of watches

    def pass_renames(renames: list[tuple[bytes, bytes]]) -> None:
        if renamed is not None and not stop.is_set():
            token.run_sync_soon(renamed, renames)

    def follow(is_first: bool, skips: bool) -> None:
        if USES_INOTIFY:
            events = inotify.changes(os.fsencode(path), stop, STEP_MS / 1000, pass_renames)
        else:
            events = _by_library(path, stop, skips)
        for number, paths in enumerate(events):
            if not number:
                has_begun.set()
                token.run_sync_soon(ready.set)
                paths += [] if is_first else [b""]
            if paths and not stop.is_set():
                token.run_sync_soon(hint, paths)

    async def report_start() -> None:
        await ready.wait()
        task_status.started()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(report_start)
        while True:
            has_begun.clear()
            try:
                await trio.to_thread.run_sync(
                    follow, not ready.is_set(), skips, abandon_on_cancel=True
                )
            except (OSError, RuntimeError, ImportError) as error:
                skips |= isinstance(error, PermissionError)
                if not failed_starts and UNDECODABLE not in str(error):
                    log.warning("%s: changes may be noticed late: %s", path, error)
            except BaseException:
                stop.set()
                raise
            ready.set()
            hint([b""])
            failed_starts = 0 if has_begun.is_set() else failed_starts + 1
            pause_s = backoff.delay_s(1 + failed_starts, first_s=PAUSE_S, most_s=PAUSE_MAX_S)
            await trio.sleep(pause_s)
    raise AssertionError("only cancelling ends it")


def _by_library(path: str, stop: threading.Event, skips: bool) -> Iterator[list[bytes]]:
    """Like `inotify.changes`. It reports no overflow, and fails for a name that is not UTF-8."""
    import watchfiles

    prefix = os.path.join(os.fsencode(path), b"")
    events = watchfiles.watch(
        path,
        watch_filter=None,
        debounce=BATCH_MS,
        step=STEP_MS,
        stop_event=stop,
        rust_timeout=START_MS,
        yield_on_timeout=True,
        ignore_permission_denied=skips,
    )
    for changes in events:
        found = [os.path.split(os.fsencode(changed)) for _, changed in changes]
        # The library follows symlinks, and may name a directory by one that leads to it.
        real = {above: os.path.join(os.path.realpath(above), b"") for above in dict(found)}
        inside = (one for one in found if real[one[0]].startswith(prefix))
        paths = [real[above].removeprefix(prefix) + name for above, name in inside]
        paths = [one.replace(os.sep.encode(), b"/") for one in paths]
        yield [one for one in paths if one.partition(b"/")[0] not in (OWN, b"")]
