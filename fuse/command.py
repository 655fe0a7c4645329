"""`dfs mount`. `fuse.unmounting` has `dfs umount` and `dfs sync`.

`mount` checks what it can, and forks. It waits until the child reports through a pipe that the
mount answers. Until then the child writes errors to the user's standard error, so a failure is one
clear line. Afterwards the child writes to its log file only.

With `--keep` the child stays as a supervisor (`fuse.lifecycle.supervisor`), and starts the mount's
processes as its own children.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import sys
import traceback
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import IO, TYPE_CHECKING, NoReturn

import click

from dfs.daemon import hangups
from dfs.errors import Failure
from fuse.lifecycle import mountpoints
from fuse.unmounting import EXIT_FAILED, dfs_at, fail

if TYPE_CHECKING:
    from dfs.config import Client
    from dfs.daemon.mountinfo import Mounted
    from dfs.daemon.reloading import Reloading
    from fuse.lifecycle.mounting import MountOptions
    from fuse.lifecycle.options import Options

EXIT_CONFIG = 2
READY = b"ready"
LOG_NAME_BYTES = 246  # of the mountpoint in the name of its log file, which has 255 at most
# Options that the mount's process implements, not the kernel.
OF_THE_PROCESS = frozenset({"noatime", "nodiratime"})


def preload() -> None:
    """Import the modules that `mount` needs."""
    from dfs.runtime import real  # noqa: F401
    from fuse.lifecycle import mounting  # noqa: F401


@click.command()
@click.argument("directory", metavar="DIR")
@click.option("--config", "config_path", envvar="DFS_CONFIG", metavar="FILE", help="client.toml.")
@click.option(
    "-o",
    "--options",
    "options",
    multiple=True,
    metavar="OPTIONS",
    help="As in /etc/fstab: ro,noexec,allow_suid,noatime,allow_other,remount …",
)
@click.option(
    "--foreground", is_flag=True, help="Stay in the foreground, and log to standard error."
)
@click.option(
    "--allow-other/--no-allow-other",
    default=None,
    help="Let other users in (the default as root).",
)
@click.option("--sync", is_flag=True, help="Make every change durable before the call returns.")
@click.option("--local-locks", is_flag=True, help="Accept file locks that other mounts do not see.")
@click.option(
    "--keep", is_flag=True, help="Supervise the mount's process, and restart it if it dies."
)
@click.option("--log-file", metavar="FILE", help="Where to log when in the background.")
@click.option("--verbose", is_flag=True, help="Log debug lines too.")
@click.option(
    "--log-format",
    type=click.Choice(["text", "json"]),
    help="Default: as in the configuration file.",
)
@click.option(
    "--metrics-listen", metavar="ADDRESS", help="host:port, in place of the one in the file."
)
def mount(
    directory: str,
    config_path: str | None,
    options: tuple[str, ...],
    foreground: bool,
    allow_other: bool | None,
    sync: bool,
    local_locks: bool,
    keep: bool,
    log_file: str | None,
    verbose: bool,
    log_format: str | None,
    metrics_listen: str | None,
) -> None:
    """Mount the cluster at DIR.

    Returns once the mount answers. An existing mount is left as it is; if it has other options than
    those asked for, that is an error. SIGHUP makes the mount's process reload its configuration and
    reopen its log file.
    """
    if not directory:
        fail("DIR is empty: name the directory to mount at", EXIT_CONFIG)
    asked = _options(options, allow_other, sync=sync, local_locks=local_locks)
    if asked.remount:
        _remount(directory, options, sync=asked.sync)
        return
    if asked.config and config_path == os.environ.get("DFS_CONFIG"):
        config_path = None  # `-o config=` comes before the environment
    reloading = _load(
        config_path or asked.config,
        log_format=log_format,
        log_level="debug" if verbose else None,
        metrics_listen=metrics_listen,
        zone=asked.zone,
    )
    config = reloading.config
    place = _place(directory, config.cluster, asked)
    place = replace(place, credential=_credential_in(config.key_file))
    if _is_mounted(place):
        click.echo(f"{place.cluster} is mounted at {place.mountpoint} already")
        return
    _refuse_to_hide(config.key_file, place.mountpoint)
    keep = keep or asked.keep
    if foreground:
        from dfs.runtime.real.sd_notify import Ready

        serve, ready = partial(_serve, reloading, place, sys.stderr), Ready().started
        sys.exit(_supervised(place, serve, ready) if keep else serve(ready))
    log_path = os.path.abspath(os.path.expanduser(log_file or _default_log_path(place.mountpoint)))
    if not log_file:
        from dfs.runtime.real import own_log

        own_log.mark(log_path)
    sys.exit(_start_in_background(reloading, place, log_path, keep=keep))


def _load(config_path: str | None, **instead: str | None) -> Reloading[Client]:
    """The configuration file, with options of the command line in place of its values."""
    from dfs.config import Client, check_address, load
    from dfs.daemon.reloading import Reloading
    from dfs.library.location import default_config

    try:
        if instead.get("metrics_listen"):
            check_address(str(instead["metrics_listen"]), "--metrics-listen")
        # The process leaves its working directory, and reads the file again on SIGHUP.
        path = os.path.abspath(os.path.expanduser(config_path or default_config()))
        return Reloading(partial(load, Client, path, **instead))
    except Failure as failure:
        fail(failure.message, EXIT_CONFIG)


def _refuse_to_hide(key_file: str, mountpoint: str) -> None:
    """Fail if the mount would hide the cluster's key file.

    Servers on this machine keep their data beside the key. They would look for it in the mount,
    hang, and consider their disks broken.
    """
    if os.path.commonpath((os.path.realpath(key_file), mountpoint)) == mountpoint:
        text = f"{mountpoint} would hide {key_file}, and what else the cluster has there"
        fail(f"{text}; choose another directory", EXIT_CONFIG)


def _options(
    texts: tuple[str, ...],
    allow_other: bool | None,
    *,
    sync: bool,
    local_locks: bool,
) -> Options:
    """The options given by `-o`, together with those that have a flag of their own."""
    from fuse.lifecycle.options import parse

    try:
        found = parse(texts)
    except Failure as failure:
        fail(failure.message, EXIT_CONFIG)
    if allow_other is not None:
        found = replace(found, allow_other=allow_other)
    return replace(
        found,
        sync=found.sync or sync,
        local_locks=found.local_locks or local_locks,
    )


def _place(directory: str, cluster: str, asked: Options) -> MountOptions:
    try:
        from fuse.lifecycle.mounting import MountOptions
    except ImportError as error:
        fail(f"{error}: install the package fuse3, and then dfs anew if that does not help")
    everybody = os.geteuid() == 0 if asked.allow_other is None else asked.allow_other
    mountpoint = mountpoints.resolved(directory)
    return MountOptions(
        mountpoint,
        cluster,
        everybody,
        asked.sync,
        asked.local_locks,
        asked.atime,
        asked.kernel,
        asked.background,
        asked.snapshots,
    )


def _credential_in(key_file: str) -> str:
    """Describe the file's credential, if it has one. A new one may have a revoked one's name."""
    from dfs.config.key_file import credential_name, fingerprint, read_keys

    try:
        key = read_keys(key_file)[0]
    except Failure:  # the mount's process reports it
        return ""
    name = credential_name(key)
    return f"{name} ({fingerprint(key)})" if name else ""


def _remount(directory: str, texts: tuple[str, ...], *, sync: bool) -> None:
    """Change the kernel's options of an existing mount, as far as they are named."""
    from fuse.lifecycle.options import parse

    mounted = dfs_at(directory)
    kernel = parse(texts, mounted.options & mountpoints.FLAGS.keys()).kernel
    about = mountpoints.describe(mounted.mountpoint) or {}
    if (kernel ^ mounted.options) & OF_THE_PROCESS or (sync and not about.get("sync")):
        fail(f"{directory}: sync and access times stay as they were mounted: unmount it first")
    if "snapshots=" in ",".join(texts):
        _check_snapshots(directory, parse(texts).snapshots, about)
    try:
        mountpoints.remount(mounted.mountpoint, kernel)
    except Failure as failure:
        fail(failure.message)


def _is_mounted(place: MountOptions) -> bool:
    """Whether this cluster is mounted there already and answers.

    Fails if another cluster is mounted there.
    """
    mounted = mountpoints.mounted_at(place.mountpoint)
    if mounted is None or mounted.kind != mountpoints.FILE_SYSTEM_TYPE:
        return False
    about = mountpoints.describe(place.mountpoint)
    if about is not None and about["cluster"] != place.cluster:
        fail(f"{place.mountpoint}: the cluster {about['cluster']} is mounted here already")
    if about is not None and bool(about.get("sync")) != place.sync:
        fail(f"{place.mountpoint}: mounted already, {'without' if place.sync else 'with'} --sync")
    if about is not None:
        _check_snapshots(place.mountpoint, place.snapshots, about)
        _check_credential(place, about)
        if about.get("credential_read_only"):
            place = replace(place, kernel_options=place.kernel_options | {"ro"})
        _check_options(place, mounted)
    return about is not None


def _check_credential(place: MountOptions, about: dict[str, str | int]) -> None:
    """Fail if the existing mount has another credential, and so perhaps another volume."""
    credential = about.get("credential", "")
    if credential != place.credential:
        key = f"another credential, {credential}" if credential else "the cluster key"
        fail(f"{place.mountpoint}: mounted already, with {key}; unmount it first")


def _check_snapshots(mountpoint: str, asked: bytes, about: dict[str, str | int]) -> None:
    """Fail if the existing mount has another name for the snapshots."""
    name = about.get("snapshots")
    if name is not None and name != os.fsdecode(asked):
        fail(f"{mountpoint}: mounted already, with snapshots={name}; unmount it first")


def _check_options(place: MountOptions, mounted: Mounted) -> None:
    """Fail if the existing mount lacks options that were asked for."""
    lacking = sorted(place.kernel_options - mounted.options)
    if "ro" in mounted.options - place.kernel_options:
        lacking.append("rw")
    if lacking:
        asked = ",".join(lacking)
        text = f"{place.mountpoint}: mounted already, without {asked}"
        fail(f"{text}; `-o remount,{asked}` changes that")


def _serve(
    reloading: Reloading[Client], place: MountOptions, log_to: IO[str], on_ready: Callable[[], None]
) -> int:
    """Run as the mount's process. Returns the exit code."""
    import trio

    from dfs.daemon.process import log_as, run_process
    from dfs.runtime.real import RealEnv
    from fuse.lifecycle import mounting

    config = reloading.config
    with contextlib.redirect_stderr(log_to):
        log_as("mount", config)
    logging.getLogger("pyfuse3").setLevel(logging.INFO)  # it logs every task that it starts
    env, hurry = RealEnv("mount"), trio.Event()
    reload = partial(reloading.again, env)
    serve = partial(mounting.run, env, config, place, on_ready=on_ready, hurry=hurry)
    return run_process(serve, hurry, reload)


def _supervised(
    place: MountOptions, serve: Callable[[Callable[[], None]], int], on_ready: Callable[[], None]
) -> int:
    from dfs.daemon.process import log_to_stderr
    from fuse.lifecycle.supervisor import keep

    def begin() -> None:
        on_ready()
        log_to_stderr("mount-keeper")  # standard error may be another file by now

    log_to_stderr("mount-keeper")
    try:
        return keep(place.mountpoint, serve, begin)
    finally:
        hangups.ignore()


def _start_in_background(
    reloading: Reloading[Client], place: MountOptions, log_path: str, *, keep: bool
) -> int:
    """Start the mount's process, and wait until it is ready or has failed.

    Returns the exit code.
    """
    log_file = _open_log(log_path)
    receive, send = os.pipe()
    child = os.fork()
    if child == 0:
        os.close(receive)
        _be_the_process(reloading, place, log_file, send, keep=keep)
    os.close(send)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with os.fdopen(receive, "rb") as answer:
        try:
            if answer.read(len(READY)) == READY:
                return 0
        except KeyboardInterrupt:  # the child may wait for the masters
            os.kill(child, signal.SIGTERM)
            raise
    _, status = os.waitpid(child, 0)
    code = os.waitstatus_to_exitcode(status)
    if code < 0:
        click.echo(f"dfs: the mount was ended by signal {-code}; see {log_path}", err=True)
    return code if code > 0 else EXIT_FAILED


def _leave_the_terminal(log_file: IO[str]) -> None:
    null = os.open(os.devnull, os.O_RDWR)
    for number, target in ((0, null), (1, null), (2, log_file.fileno())):
        os.dup2(target, number)
    os.close(null)


def _be_the_process(
    reloading: Reloading[Client], place: MountOptions, log_file: IO[str], ready: int, *, keep: bool
) -> NoReturn:
    def on_ready() -> None:
        _leave_the_terminal(log_file)
        os.write(ready, READY)
        os.close(ready)

    def serve(ready: Callable[[], None]) -> int:
        return _serve(reloading, place, log_file, ready)

    def serve_supervised(its_ready: Callable[[], None]) -> int:
        def leave() -> None:
            _leave_the_terminal(log_file)
            its_ready()

        return serve(leave)

    code = EXIT_FAILED
    try:
        os.setsid()
        os.chdir("/")
        _leave_the_session(reloading.config, place)
        code = _supervised(place, serve_supervised, on_ready) if keep else serve(on_ready)
    except BaseException:
        traceback.print_exc(file=log_file)
        raise
    finally:
        # sys.exit would run exit handlers that belong to the parent process.
        logging.shutdown()
        log_file.flush()
        os._exit(code)


def _leave_the_session(config: Client, place: MountOptions) -> None:
    from fuse.lifecycle import systemd

    try:
        systemd.enter_scope(place.mountpoint, config.mount.sync_timeout_s)
    except Failure as failure:
        text = f"a shutdown may not wait for its data: {failure.message}"
        click.echo(f"dfs: warning: {place.mountpoint}: {text}", err=True)


def _open_log(path: str) -> IO[str]:
    try:
        os.makedirs(os.path.dirname(os.path.abspath(path)), exist_ok=True)
        return open(path, "a", buffering=1, encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        fail(f"log file {path}: {error.strerror}", EXIT_CONFIG)


def _default_log_path(mountpoint: str) -> str:
    end = os.fsencode(mountpoint)[-LOG_NAME_BYTES:]
    name = "mount" + os.fsdecode(end).replace("/", "-") + ".log"
    if os.geteuid() == 0:
        return os.path.join("/var/log/dfs", name)
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return os.path.join(state, "dfs", name)
