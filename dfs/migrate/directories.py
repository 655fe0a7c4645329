"""Finds the data directories to convert, and runs conversion and rollback on all of them.

A directory given is a data directory, or the root of a `dfs local` cluster with all of its data
directories. All are locked and checked before the first is changed.
"""

import errno
from collections.abc import Mapping, Sequence

from dfs.errors import Code, Failure
from dfs.migrate.chunkservers import IDENTITY, ChunkserverDirectory, is_identity
from dfs.migrate.masters import STATE, Log, MasterDirectory, Progress, unready
from dfs.runtime import Env

Directory = MasterDirectory | ChunkserverDirectory

_LOCAL_CLUSTER = "cluster.json"
_LOCAL_SERVERS = ("master-", "chunkserver-")


def is_old(env: Env, path: str) -> bool:
    """Whether a data directory has data of f1cdf44. Takes no lock, changes nothing.

    A disk that fails, or damaged data, counts as False: the server reports that.
    """
    try:
        directory = _directory(env, path)
        return directory is not None and directory.is_old()
    except OSError, Failure:
        return False


def refusal(path: str) -> Failure:
    """The error of a program that meets old data in a data directory, or in a local cluster."""
    text = f"{path} was written by another version of dfs, the release before 0.1 (November 2026)"
    remedy = f"Stop all servers, then run `dfs upgrade {path}` (docs/operate/upgrading.md)"
    return Failure(Code.CONFIG, f"{text}. Nothing was changed. {remedy}")


def explained(env: Env, path: str, failure: Failure) -> Failure:
    """The error of a server that cannot use its data directory; `refusal` where that is why."""
    is_format = failure.code is Code.CONFIG and "another version of dfs" in failure.message
    return refusal(path) if is_format and is_old(env, path) else failure


def claimed(env: Env, paths: Sequence[str]) -> list[Directory]:
    """The data directories, locked until this process ends. Raises Failure."""
    found = [directory for path in paths for directory in _below(env, path)]
    for directory in found:
        try:
            env.disk.lock(f"{directory.path}/lock")
        except OSError as error:
            if error.errno != errno.EAGAIN:
                raise
            text = f"{directory.path} is in use: stop its server first. Nothing was changed"
            raise Failure(Code.CONFIG, text) from None
    return found


def convert(directories: Sequence[Directory], report: Progress) -> None:
    """Convert all that have the old format. Raises Failure, OSError."""
    old = [directory for directory in directories if directory.is_to_convert()]
    for directory in old:
        directory.check()
    masters = [directory for directory in directories if isinstance(directory, MasterDirectory)]
    _check_logs({master.path: log for master in masters if (log := master.log())})
    for directory in directories:
        done = directory.convert(report) if directory in old else "has the new format already"
        report(f"{directory.path}: {done}")


def _check_logs(logs: Mapping[str, Log]) -> None:
    """Raise Failure unless each master has applied all of its log, or can do without the rest.

    It can if most masters of its group are converted here and have applied that: one of them leads,
    and it fetches the state from there.
    """
    for path, log in logs.items():
        complete = [
            other for other in logs.values() if other.applied >= max(log.waiting, default=0)
        ]
        if log.waiting and 2 * len(complete) <= log.members:
            count = len(log.waiting)
            raise unready(
                f"{path}: this master has not carried out the last {count} changes in its log"
            )


def check_can_undo(directories: Sequence[Directory]) -> bool:
    """Whether anything done since is lost by a rollback. Raises Failure if none is possible."""
    for directory in directories:
        if not directory.is_old() and not directory.can_go_back():
            text = f"{directory.path} has no old data any more, or never had. Nothing was changed"
            raise Failure(Code.CONFIG, text)
        if isinstance(directory, ChunkserverDirectory) and (count := directory.changed()):
            text = f"{directory.path}: {count} replicas were changed since the upgrade"
            raise Failure(Code.CONFIG, f"{text}. There is no way back. Nothing was changed")
    return any(d.can_go_back() and not d.is_old() and d.is_used() for d in directories)


def undo(directories: Sequence[Directory], report: Progress) -> None:
    """Give all their old data back, after `check_can_undo`."""
    for directory in directories:
        directory.undo()
        report(f"{directory.path}: as before the upgrade")


def finish(directories: Sequence[Directory], report: Progress) -> None:
    """Delete what a rollback needs. Raises Failure unless the new data was in use."""
    kept = [directory for directory in directories if directory.can_go_back()]
    for directory in kept:
        if directory.is_old() or not directory.is_used():
            text = f"{directory.path} was not used since the upgrade. Nothing was deleted"
            raise Failure(Code.CONFIG, f"{text}. Start the cluster and look at your files first")
    for directory in kept:
        directory.finish()
        report(f"{directory.path}: the old data is deleted")


def _below(env: Env, path: str) -> list[Directory]:
    path = path.rstrip("/") or "/"
    if env.disk.exists(f"{path}/{_LOCAL_CLUSTER}"):
        names = env.disk.list_directory(path)
        servers = [f"{path}/{name}" for name in names if name.startswith(_LOCAL_SERVERS)]
        found = [_directory(env, server) for server in servers]
        return [directory for directory in found if directory is not None]
    directory = _directory(env, path)
    if directory is None:
        text = f"{path} is neither the data directory of a server nor the root of `dfs local`"
        raise Failure(Code.CONFIG, text)
    return [directory]


def _directory(env: Env, path: str) -> Directory | None:
    """None for anything else, such as a configuration file or an empty directory."""
    identity = f"{path}/{IDENTITY}"
    if env.disk.exists(f"{path}/{STATE}"):
        return MasterDirectory(env, path)
    if env.disk.exists(identity) and is_identity(env.disk.read_file(identity)):
        return ChunkserverDirectory(env, path)
    return None
