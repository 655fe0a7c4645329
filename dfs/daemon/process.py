"""The common part of all long-running processes: logging, limits, signals, and an orderly end.

A process logs to standard error, one line per event (`dfs.daemon.logs` has their forms). SIGTERM
and SIGINT set the stop event. The process then finishes its outstanding work and exits with 0. That
may take long, so a second signal some time later makes it stop at once. On SIGHUP the
process reads its configuration again (`dfs.daemon.reloading`); this signal never ends it. A
`Failure` at the start is reported in one line. The exit code is 2 for a wrong configuration, and 1
otherwise.
"""

import gc
import logging
import math
import os
import signal
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any

import trio

from dfs.config import Chunkserver, Client, Log, Master, load
from dfs.daemon import allocator, garbage, hangups, logs
from dfs.daemon.logs import LogHandler
from dfs.daemon.reloading import Reloading
from dfs.errors import Code, Failure, first_failure
from dfs.runtime.real import RealEnv, scheduler, sd_notify
from dfs.runtime.real.clock import RealClock
from dfs.runtime.real.usage import allow_open_files

log = logging.getLogger(__name__)

EXIT_FAILED = 1
EXIT_CONFIG = 2
AGAIN_S = 0.5  # a later signal is a second one; an earlier one may be a copy of the first
GARBAGE_OBJECTS = 20_000  # new objects until Python looks for reference cycles


def log_as(node: str, config: Master | Chunkserver | Client) -> None:
    """Set up logging as the configuration says."""
    log_to_stderr(node, limits=config.log)
    logs.change(config.log_format, config.log_level)


def sandbox_problems(unit: str, directories: Iterable[str]) -> list[str]:
    """A line for each of these data directories that the process's systemd unit makes read-only."""
    if "INVOCATION_ID" not in os.environ:  # systemd sets it
        return []
    text = "{0} is read-only for this service. Run `systemctl edit {1}`, and add to [Service]: {2}"
    return [
        text.format(path, unit, f"ReadWritePaths={path}" + " and ProtectHome=no" * _is_home(path))
        for path in directories
        if _is_read_only(os.path.abspath(path))
    ]


def _is_home(path: str) -> bool:
    return f"{path}/".startswith(("/home/", "/root/"))


def _is_read_only(path: str) -> bool:
    """Whether the path, or the nearest directory above it that can be seen, is mounted so."""
    try:
        return bool(os.statvfs(path).f_flag & os.ST_RDONLY)
    except OSError:
        return path != "/" and _is_read_only(os.path.dirname(path))


def log_to_stderr(
    node: str, *, verbose: bool = False, log_format: str = "text", limits: Log | None = None
) -> None:
    """Set up logging for this process, as text or json. Every line names the node."""
    handler = LogHandler(sys.stderr, limits or Log(), node)
    # Our formats do not use these values, and finding them takes time for each line.
    logging._srcfile = None
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False
    root = logging.getLogger()
    root.handlers[:] = [handler]
    logs.change(log_format, "debug" if verbose else "info")
    # pysyncobj's own loggers write too much below this level.
    logging.getLogger("pysyncobj").setLevel(logging.WARNING)
    _prepare_tracebacks()


def _prepare_tracebacks() -> None:
    """Python imports modules for the first one, which fails once all descriptors are in use."""
    try:
        int("")
    except ValueError as error:
        traceback.format_exception(error)


async def _reopen_logs() -> None:
    """The action of SIGHUP for a process without a configuration."""
    logs.reopen()


def run_process(
    main: Callable[[trio.Event], Awaitable[None]],
    hurry: trio.Event | None = None,
    reload: Callable[[], Awaitable[None]] = _reopen_logs,
) -> int:
    """Run `main(stop)` in trio until it ends. Returns the exit code of the process.

    A second signal sets `hurry`, if given. SIGHUP calls `reload`.
    """
    _collect_rarely()
    allow_open_files()
    hangups.survive()
    try:
        trio.run(_until_signalled, main, hurry, reload)
    except BaseExceptionGroup as group:
        failures, rest = group.split(Failure)
        if rest is not None or failures is None:
            raise
        return _report(first_failure(failures))
    except Failure as error:
        return _report(error)
    finally:
        hangups.ignore()
    return 0


def run_server(
    kind: type[Master | Chunkserver],
    run: Callable[..., Awaitable[None]],
    path: str,
    *,
    verbose: bool,
    log_format: str | None,
) -> int:
    """Run a master or a chunkserver, by the `run` of its module `server`. Returns the exit code."""
    said = {"log_format": log_format, "log_level": "debug" if verbose else None}
    try:
        reloading: Reloading[Any] = Reloading(partial(load, kind, path, **said))
    except Failure as error:
        print(f"dfs: {error.message}", file=sys.stderr)
        return EXIT_CONFIG
    config, role = reloading.config, kind.__name__.lower()
    directories = [config.data_dir] if isinstance(config, Master) else config.data_dirs
    for problem in sandbox_problems(f"dfs-{role}", directories):
        print(f"dfs: {problem}", file=sys.stderr)
        if kind is Master:  # a chunkserver goes on with its other disks
            return EXIT_CONFIG
    env = RealEnv(f"{role}-{config.id}", sync_delay_s=config.debug_sync_delay_ms / 1000)
    log_as(env.name, config)
    serve: Callable[[trio.Event], Awaitable[None]]
    serve = partial(run, env, config, task_status=sd_notify.Ready())
    if kind is Chunkserver:
        serve = partial(allocator.returning_memory, env, allocator.CHUNKSERVER_BYTES, serve)
    return run_process(serve, reload=partial(reloading.again, env))


def _collect_rarely() -> None:
    """Make Python look for reference cycles less often.

    The objects kept for each file make every search long, and almost none of our objects are in
    cycles.
    """
    gc.freeze()  # imported objects stay for ever
    gc.set_threshold(GARBAGE_OBJECTS, 20, 20)


async def _until_signalled(
    main: Callable[[trio.Event], Awaitable[None]],
    hurry: trio.Event | None,
    reload: Callable[[], Awaitable[None]],
) -> None:
    stop = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_watch_signals, stop, hurry)
        nursery.start_soon(_watch_hangups, reload)
        nursery.start_soon(garbage.collect_regularly, RealClock())
        with scheduler.installed():
            await main(stop)
        nursery.cancel_scope.cancel()


async def _watch_signals(stop: trio.Event, hurry: trio.Event | None) -> None:
    clock, signalled_at = RealClock(), math.inf
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for number in signals:
            name, now = signal.Signals(number).name, clock.monotonic()
            if hurry is not None and now - signalled_at >= AGAIN_S:
                log.info("%s again: stopping at once", name)
                hurry.set()
            elif not stop.is_set():
                log.info("%s: stopping", name)
                signalled_at = now
                sd_notify.notify(sd_notify.STOPPING)
                stop.set()


async def _watch_hangups(reload: Callable[[], Awaitable[None]]) -> None:
    with trio.open_signal_receiver(signal.SIGHUP) as signals:
        hangups.answer()
        async for _ in signals:
            sd_notify.notify(sd_notify.reloading())
            try:
                await reload()
            except Exception:  # after any error the process goes on
                log.exception("SIGHUP had no effect")
            sd_notify.notify(sd_notify.READY)


def _report(error: Failure) -> int:
    print(f"dfs: {error.message}", file=sys.stderr)
    return EXIT_CONFIG if error.code is Code.CONFIG else EXIT_FAILED
