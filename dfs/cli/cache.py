"""`dfs cache`: fills, shows and empties the disk cache of this machine.

These commands are further users of the cache file (`dfs.client.disk_cache`), so they work whether
mounts and gateways run or not. Only `warm` needs the cluster.
"""

import dataclasses
import errno
import os
import stat
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress

import click
import trio

from dfs import config
from dfs.admin.formatting import counted, human_bytes
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files.walk import walk
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.progress import Progress, shown_progress
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.client.disk_cache import health, writing
from dfs.client.disk_cache.file import CacheFile
from dfs.client.disk_cache.format import FILE_NAME, Header
from dfs.client.disk_cache.updater import Updater
from dfs.client.tree import naming, require
from dfs.errors import Code, Failure, first_failure
from dfs.library.location import default_config
from dfs.library.trees import Visited
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime import Env
from dfs.runtime.real import RealEnv

LOCK_AGAIN_S = 0.01
READ_BYTES = 1 << 20


@click.group("cache")
def command() -> None:
    """The cache of file data on this machine's disk.

    `cache_dir` in client.toml turns it on. Mounts, gateways, commands and the library then share
    it. It never shows outdated data.
    """


@command.command("status")
@cluster_options
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
def status_command(target: Target, as_json: bool) -> int:
    """Show how full the cache is, and how much was read from it since it was last emptied.

    It opens the cache as a mount would, and fails with the cause if that is not possible.
    """
    env, settings = RealEnv("cli"), _settings(target)
    with _naming_errors(settings):
        header, is_disk_full, read_s = trio.run(_examine, env, settings.cache_dir)
    header = header or Header(settings.cache_dir_bytes)
    used_bytes, read_bytes = writing.used_bytes(header), header.hit_bytes + header.miss_bytes
    share = f" ({100 * header.hit_bytes // read_bytes}% of what was read)" if read_bytes else ""
    rows = [
        ["directory", output.shown(os.fsencode(settings.cache_dir))],
        ["used", f"{human_bytes(used_bytes)} of {human_bytes(header.limit_bytes)}"],
        ["hits", human_bytes(header.hit_bytes) + share],
        ["misses", human_bytes(header.miss_bytes)],
        ["evicted", human_bytes(header.evicted_bytes)],
    ]
    if is_disk_full:
        rows.append(["note", "its disk has too little free space, so the cache cannot grow"])
    if read_s > health.SLOW_MIN_SHARE * settings.limits.cache_dir_timeout_s:
        text = f"its disk took {1000 * read_s:.0f} ms for a read, so clients may bypass the cache"
        rows.append(["note", text])
    fields = {
        "directory": settings.cache_dir,
        "used_bytes": used_bytes,
        "limit_bytes": header.limit_bytes,
        "hit_bytes": header.hit_bytes,
        "miss_bytes": header.miss_bytes,
        "evicted_bytes": header.evicted_bytes,
        "disk_full": is_disk_full,
        "disk_read_s": read_s,
    }
    output.result(fields, output.table(rows), as_json)
    return Exit.OK


async def _examine(env: Env, directory: str) -> tuple[Header | None, bool, float]:
    """Return the header, whether the disk is full, and the time for a read. Raises OSError."""

    def examine() -> tuple[Header | None, bool, float]:
        header = CacheFile(env.disk, directory).header()
        is_disk_full = writing.spare_bytes(env.disk.space(directory)) < 0
        began = env.clock.monotonic()
        health.probe(env, directory)
        return header, is_disk_full, env.clock.monotonic() - began

    with env.clock.move_on_after(health.HUNG_UPDATE_S):
        return await env.run_abandonable(examine)
    raise OSError(errno.EIO, "its disk hangs, so clients read from the servers; check the disk")


@command.command("clear")
@cluster_options
def clear_command(target: Target) -> int:
    """Empty the cache, and free its disk space. Running mounts go on, and fill it again."""
    env, settings = RealEnv("cli"), _settings(target)
    directory = settings.cache_dir
    with _naming_errors(settings):
        if env.disk.exists(directory) and FILE_NAME in env.disk.list_directory(directory):
            file = CacheFile(env.disk, directory)
            trio.run(_clear, env, file, settings.cache_dir_bytes, target.timeout_s)
    return Exit.OK


async def _clear(env: Env, file: CacheFile, limit_bytes: int, timeout_s: float) -> None:
    with env.clock.move_on_after(timeout_s):
        while True:
            with suppress(BlockingIOError), writing.locked(file):
                writing.empty(file, limit_bytes)
                file.file.datasync()  # or a power cut could bring the contents back
                return
            await env.clock.sleep(LOCK_AGAIN_S)
    raise OSError(errno.EBUSY, "another process keeps it locked; `lslocks` shows which")


@command.command("warm")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("-q", "--quiet", is_flag=True, help="Show neither progress nor a summary.")
def warm_command(target: Target, paths: tuple[str, ...], quiet: bool) -> int:
    """Read files and whole directories into the cache, in place of what was used least recently.

    What is there already is not fetched again. The command stops, and fails, if they do not fit.
    """

    async def work(session: CommandSession) -> int:
        starts = await all_in_cluster(session, paths)
        with shown_progress(quiet=quiet) as progress:
            warming = _Warming(session, progress)
            await warming.run(starts)
        if not quiet:
            output.lines(warming.summary())
        return warming.outcome.exit_code()

    _settings(target)
    return _ThroughServers(target.config_path, target.timeout_s).run(work)


class _ThroughServers(Target):
    """Reads no replica from its file on this machine, since that would bypass the cache."""

    def settings(self, **instead: str | None) -> config.Client:
        found = super().settings(**instead)
        return dataclasses.replace(
            found, limits=dataclasses.replace(found.limits, local_replicas=0)
        )


class _Warming:
    """One run of `dfs cache warm`."""

    def __init__(self, session: CommandSession, progress: Progress) -> None:
        cache = session.client.shared.disk_cache
        assert cache is not None, "the command has checked the settings"
        self._session, self._progress, self._updater = session, progress, cache.updater
        self._slots = trio.Semaphore(session.settings.limits.parallel_files)
        self._with_key = self._read_bytes = 0
        self._links = 0
        self.outcome = Outcome()

    async def run(self, starts: list[bytes]) -> None:
        """Raises Failure if the cache cannot take the files."""
        for updater in self._updaters():
            updater.warming_since_ms = self._session.env.clock.wall_ns() // 10**6
        self._updater.start()
        await self._wait_for(Updater.flush)
        try:
            async with trio.open_nursery() as nursery:
                for start in starts:
                    async for visited in walk(self._session, start, self.outcome):
                        if stat.S_ISREG(visited.attributes.mode):
                            await self._slots.acquire()
                            nursery.start_soon(self._warm, visited)
                        elif stat.S_ISLNK(visited.attributes.mode):
                            self._links += 1
        except* Failure as group:
            failure = first_failure(group)
        else:
            return await self._wait_for(Updater.flush)
        raise failure

    def _updaters(self) -> list[Updater]:
        """Return that of each shard. They have one meter."""
        caches = (client.shared.disk_cache for client in self._session.client.open_clients())
        return [cache.updater for cache in caches if cache]

    def summary(self) -> list[str]:
        files, added = counted(self.outcome.done, "file"), self._updater.meter.stored_bytes
        lines = [f"{files}, {human_bytes(self._read_bytes)}: {human_bytes(added)} added"]
        if self._with_key:
            left_out = counted(self._with_key, "file")
            lines.append(f"{left_out} of classes with a key left out: see cache_dir_encrypted")
        if self._links:
            lines.append(f"{counted(self._links, 'symbolic link')} not followed")
        return lines

    async def _warm(self, visited: Visited) -> None:
        try:
            await self._read(visited)
        except _CacheFailure:
            raise
        except Failure as failure:
            self.outcome.fail(failure)
        finally:
            self._slots.release()

    async def _read(self, visited: Visited) -> None:
        client, caller = self._session.client, self._session.caller
        with naming(visited.path):
            attributes = await client.attributes(visited.attributes.inode)
        require(attributes, caller, os.R_OK, visited.path)
        if key_of(attributes.storage_class) and not self._session.settings.cache_dir_encrypted:
            self._with_key += 1
            return
        self._progress.begin(visited.path, attributes.size_bytes)
        with naming(visited.path):
            file = await client.open_file(attributes.inode, caller, write=False)
        try:
            for offset in range(0, attributes.size_bytes, READ_BYTES):
                with naming(visited.path):
                    length_bytes = len(await file.read(offset, READ_BYTES))
                self._read_bytes += length_bytes
                self._progress.advance(length_bytes)
                await self._wait_for(Updater.until_room)
        finally:
            await file.close()
        self.outcome.succeed()

    async def _wait_for(self, wait: Callable[[Updater], Awaitable[None]]) -> None:
        """Wait for the cache's disk. Raises if anything was not stored."""
        settings = self._session.settings
        with self._session.env.clock.move_on_after(settings.limits.retry_for_s) as scope:
            for updater in self._updaters():
                await wait(updater)
        if scope.cancelled_caught:
            text = f"cache_dir {settings.cache_dir}: its disk hangs, or a process keeps it locked"
        elif problems := [updater.problem for updater in self._updaters() if updater.problem]:
            text = problems[0]
        elif self._updater.meter.skipped_bytes:
            text = (
                f"the cache is full after {human_bytes(self._updater.meter.used_bytes)}: raise"
                " cache_dir_bytes, free space on its disk, or name fewer files"
            )
        else:
            return
        raise _CacheFailure(Code.ERRNO, text, errno=errno.EIO)


class _CacheFailure(Failure):
    """It ends the command, unlike the failure of one file."""


def _settings(target: Target) -> config.Client:
    settings = target.settings()
    if not settings.cache_dir:
        path = target.config_path or default_config()
        text = f'{path} names no cache: add a line such as cache_dir = "/var/cache/dfs" at its top'
        raise Failure(Code.CONFIG, text)
    return settings


@contextmanager
def _naming_errors(settings: config.Client) -> Iterator[None]:
    """Turn errors of the disk into a Failure that names the directory."""
    try:
        yield
    except OSError as error:
        text = f"cache_dir {settings.cache_dir}: {error.strerror or error}"
        if error.errno in (errno.ENOTDIR, errno.EROFS, errno.ENOSPC):
            text += "; name a writable directory with free space"
        raise Failure(Code.ERRNO, text, errno=error.errno or errno.EIO) from None
