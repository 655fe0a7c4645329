"""The lifecycle of one mount: mounts, serves, and unmounts without losing data.

A mount ends when it is unmounted from outside, or when its process gets a signal to stop. In the
second case it unmounts itself while it still serves, because the kernel then writes out the pages
that programs have changed through mappings. If a program uses the mount, the kernel refuses that.
Then the process flushes everything and detaches the mount, and the program's files fail with
ENOTCONN from then on.

In both cases the process ends when all written data is durable. It ends earlier after
`sync_timeout_s`, or on a second signal.

The order at the end matters. No invalidation may be in the kernel when the session is destroyed.
All requests of the kernel are answered before the files that they left open are closed.
"""

import errno
import logging
import math
import os
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import pyfuse3
import trio

from dfs import config as configuration
from dfs.client import Client
from dfs.client.access_times import Policy
from dfs.client.metrics import ClientMetrics, reasons
from dfs.client.shards.router import open_router
from dfs.client.tree import Tree
from dfs.daemon.metrics.monitor import Monitor
from dfs.daemon.metrics.rpc import Rpc
from dfs.daemon.mountinfo import source_of
from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import ROOT
from dfs.rules.namespace import snapshot_inodes
from dfs.runtime import Env
from fuse import waiter
from fuse.backend import Backend
from fuse.callers.mapped_users import MappedOperations
from fuse.callers.processes import own_identity
from fuse.calls import Calls, never_block, set_root
from fuse.coherence.guard import Guard
from fuse.coherence.invalidation import MountedKernel
from fuse.coherence.kernel_cache import KernelCache
from fuse.coherence.kernel_leases import KernelLeases
from fuse.coherence.limits import report_limits
from fuse.coherence.threads import NoticeThreads
from fuse.handlers.operations import Operations
from fuse.lanes.kernel_reads import NOT_BUILT, KernelReads, why_no_lanes
from fuse.lifecycle import mountpoints, request_timeouts, systemd
from fuse.lifecycle.memory import trim_when_idle
from fuse.lifecycle.options import BY_DEFAULT
from fuse.metrics import FuseMeter

log = logging.getLogger(__name__)

FUSE_DEVICE = "/dev/fuse"
LANE = "mount"
LOG_AFTER_S = 1.0  # seconds of waiting at the end, after which this is logged


@dataclass(frozen=True, slots=True)
class MountOptions:
    """The mount point and the options of a mount."""

    mountpoint: str  # absolute, without symlinks
    cluster: str
    allow_other: bool
    sync: bool = False  # every change is durable when the call returns
    local_locks: bool = False  # other mounts need not see file locks
    atime: Policy = Policy.RELATIVE
    kernel_options: frozenset[str] = BY_DEFAULT  # such as "ro": see `fuse.lifecycle.options`
    background: bool = False  # without a master, mount all the same: programs wait
    snapshots: bytes = snapshot_inodes.NAME  # the name that leads to the snapshots; b"" for none
    root: int = pyfuse3.ROOT_INODE  # the directory that is shown
    credential: str = ""  # its name and fingerprint; "" for the cluster key
    is_credential_read_only: bool = False

    @property
    def options(self) -> set[str]:
        """The options for libfuse. `df` and `mount` show the cluster as the source."""
        options = {"default_permissions", f"fsname={source_of(self.cluster)}", "subtype=dfs"}
        options |= self.kernel_options
        if self.is_credential_read_only:
            options.add("ro")
        # Libfuse would set the opposites; fusermount3 insists on them for other users.
        if os.geteuid() == 0:
            options |= {option for option in ("dev", "suid") if f"no{option}" not in options}
        return options | {"allow_other"} if self.allow_other else options


async def run(
    env: Env,
    config: configuration.Client,
    place: MountOptions,
    stop: trio.Event,
    on_ready: Callable[[], None],
    hurry: trio.Event | None = None,
) -> None:
    """Mount the cluster, and serve until unmounted or `stop` is set. Raises Failure.

    Once `hurry` is set, the mount ends without waiting for anything.
    """
    description = f"{os.uname().nodename} pid {os.getpid()} {place.mountpoint}"
    is_left(place.mountpoint)
    request_timeouts.must_be_off()
    begin_after_s = config.mount.background_after_s if place.background else None
    async with open_router(
        env,
        config,
        description,
        sync=place.sync,
        hard=True,
        kernel_caches=True,
        replays=True,
        begin_after_s=begin_after_s,
        follows_sizes=bool(config.mount.follow_sizes),
    ) as client:
        # Check this only now: until the mount can begin, programs had better fail than write into
        # the directory below it.
        prepare_mountpoint(place.mountpoint)
        client.snapshots_name = place.snapshots
        operations: Callable[..., Operations] = Operations
        if client.rights is not None or client.root_inode != place.root:
            place = await _for_volume(place, client)
            if client.rights is None or client.rights.limits_users:  # None: not known yet
                operations = MappedOperations
        mounting = Mounting(env, client, config.mount, place, hurry, operations)
        client.use_caches(mounting.kernel_cache)
        mounting.want_lanes(client)
        report_limits(client)
        async with trio.open_nursery() as nursery:
            await nursery.start(_monitor(env, config, client, mounting).run)
            known = None if client.shared.sessions.id else client.known
            await mounting.serve(stop, on_ready, known)
            nursery.cancel_scope.cancel()


async def _for_volume(place: MountOptions, client: Client) -> MountOptions:
    """Have the mount show the volume of the client's credential."""
    credential = client.shared.sessions.credential  # unknown until a master has answered
    if credential is not None and not credential.volume:
        text = f"the credential {credential.name!r} opens no volume: mount with one that does"
        raise Failure(Code.CONFIG, text)
    if credential is not None:
        await Tree(client, ROOT).find(b"/")  # fails if the volume was removed
        place = replace(place, is_credential_read_only=credential.read_only)
    set_root(client.root_inode)
    return replace(place, root=client.root_inode)


def _monitor(env: Env, config: configuration.Client, client: Client, mounting: Mounting) -> Monitor:
    # The mount's meter comes first, because it adds the lanes' reads to the client's counters.
    collectors = (mounting.meter, Rpc(client.shared.pool.meter), ClientMetrics(client))
    why = partial(reasons, client)
    return Monitor(env, config.metrics_listen, config.metrics, collectors, why)


def is_left(mountpoint: str) -> bool:
    """Whether the mount of a dead process is still there.

    Raises Failure if nothing can be mounted there: EBUSY if a live dfs mount is there.
    """
    mounted = mountpoints.mounted_at(mountpoint)
    if mounted is None or mounted.kind != mountpoints.FILE_SYSTEM_TYPE:
        _names_in(mountpoint)
        return False
    if mountpoints.describe(mountpoint) is not None:
        raise os_failure(errno.EBUSY, f"{mountpoint}: {mounted.source} is mounted here already")
    return True


def prepare_mountpoint(mountpoint: str) -> None:
    """Check the directory, and remove the mount of a dead process.

    Raises Failure like `is_left`.
    """
    if is_left(mountpoint):
        log.warning("%s: its client is gone: unmounting what it left", mountpoint)
        mountpoints.unmount(mountpoint, lazy=True)
    if _names_in(mountpoint):
        log.warning("%s is not empty; what is in it is hidden while mounted", mountpoint)


def _names_in(directory: str) -> list[str]:
    try:
        return os.listdir(directory)
    except OSError as error:
        raise os_failure(error.errno or errno.EIO, directory) from None


class Mounting:
    """One mounted file system, served by this process. pyfuse3 allows one per process."""

    def __init__(
        self,
        env: Env,
        backend: Backend,
        config: configuration.Mount,
        place: MountOptions,
        hurry: trio.Event | None = None,
        make_operations: Callable[..., Operations] = Operations,
    ) -> None:
        about: dict[str, str | int] = {
            **own_identity().as_dict(),
            "cluster": place.cluster,
            "mountpoint": place.mountpoint,
            "sync": place.sync,
            "snapshots": os.fsdecode(place.snapshots),
        }
        if place.credential:
            about["credential"] = place.credential
            about["credential_read_only"] = place.is_credential_read_only
        self._kernel = MountedKernel(root=place.root)
        self._threads, self._guard = NoticeThreads(self._kernel, place.mountpoint), Guard()
        self.kernel_cache = KernelCache(env, config, backend, self._kernel, self._threads)
        self._kernel_leases = KernelLeases(env, place.mountpoint)
        self.kernel_cache.files.on_recalled = self._kernel_leases.note_recalled
        self.operations = make_operations(
            backend,
            about,
            self.kernel_cache,
            sync=place.sync,
            sync_all=self._sync_all,
            snapshots=place.snapshots,
            root=place.root,
        )
        locks, space = self.operations.locks, self.operations.space
        handlers: dict[str, Callable[..., Any]] = {
            "fallocate": space.fallocate,
            "lseek": space.lseek,
            "copy_file_range": space.copy,
            "ioctl": self.operations.flags.ioctl,
            "statx": self.operations.statx,
        }
        if not place.local_locks:
            handlers |= {"flock": locks.flock, "getlk": locks.getlk, "setlk": locks.setlk}
        self._calls = Calls(handlers, self.operations.waiting)
        self._backend = backend
        backend.access_times.policy = place.atime
        backend.access_times.of_directories = "nodiratime" not in place.kernel_options
        self.meter = FuseMeter(env, self.kernel_cache.cached_names)
        self.meter.watch(self.operations)
        self.operations.writes.runs.on_answered = self.meter.count_run
        self.env = env
        self.config = config
        self.place = place
        self._device = ""  # major:minor of the mounted device
        self._hurry = trio.Event() if hurry is None else hurry
        # Monotonic time by which the process has to end, once the end has begun.
        self._end_by = math.inf
        self._wants_lanes = False
        self._lanes: KernelReads | None = None

    def want_lanes(self, client: Client) -> None:
        """Have lanes carry the client's reads, or tell the leader that they cannot."""
        why_not = why_no_lanes(client.shared.config)
        self._wants_lanes = not why_not
        if why_not:
            level = logging.WARNING if why_not == NOT_BUILT else logging.INFO
            log.log(level, "%s reads without lanes: %s", self.place.mountpoint, why_not)
            for of_shard in client.open_clients():
                of_shard.shared.sessions.lacks_lanes = True

    async def serve(
        self,
        stop: trio.Event,
        on_ready: Callable[[], None],
        known: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Mount, call `on_ready` once the mount answers, and serve until the end.

        If `known` is given, no master has answered yet, and it returns when one has. Until then
        programs that look into the mount wait (`fuse.handlers.root`). Raises Failure.
        """
        descriptor = self._kernel.descriptor = self._mount()
        if known is not None:
            self.operations.root.begin_unknown()
        if descriptor is not None:
            never_block(descriptor)
        with waiter.installed(descriptor, self.operations.writes.runs) as fast:
            if fast is not None:
                self._use(fast)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.kernel_cache.names.run)
                nursery.start_soon(self.kernel_cache.pages.run)
                nursery.start_soon(self.kernel_cache.files.run)
                nursery.start_soon(self.kernel_cache.sizes.run)
                nursery.start_soon(self._kernel_leases.run)
                await nursery.start(self._calls.run)  # a request may be waiting already
                nursery.start_soon(self.operations.waiting.run, self.env.clock)
                nursery.start_soon(trim_when_idle, self.env)
                nursery.start_soon(self._when_started, on_ready, known)
                nursery.start_soon(self._unmount_on_stop, stop, fast, nursery.cancel_scope)
                nursery.start_soon(self._end_when_late, stop, nursery.cancel_scope)
                if fast is not None:
                    nursery.start_soon(self._end_when_unmounted, fast, nursery.cancel_scope)
                if fast is not None and descriptor is not None and self._wants_lanes:
                    nursery.start_soon(self._begin_lanes(descriptor, fast).run)
                try:
                    await pyfuse3.main(max_tasks=self.config.max_tasks)
                finally:
                    self.stop_lanes()  # another file may soon get the device's number
                    await self._end_session()
                nursery.cancel_scope.cancel()
        await self._make_durable()
        log.info("%s is unmounted", self.place.mountpoint)

    def _use(self, fast: waiter.Waiter) -> None:
        self._backend.locking.up_to_date = fast.until_read
        fast.use_notices(self.kernel_cache.files.notices)

    def _begin_lanes(self, descriptor: int, fast: waiter.Waiter) -> KernelReads:
        pages = self.operations.pages
        lanes = self._lanes = KernelReads(
            self.env,
            self.config,
            descriptor,
            handles=self.operations.handles,
            pages=pages,
            times=self._backend.access_times,
            meter=self.meter.lanes,
        )
        pages.revoke_grants = lanes.revoke
        pages.answer_returned_below = lanes.answer_returned_below
        fast.use_lanes(lanes)
        return lanes

    def stop_lanes(self) -> None:
        if self._lanes is not None:
            self._lanes.stop()

    async def _make_durable(self) -> None:
        """Make all written data durable after the unmount, when no program can call fsync."""
        with self.env.clock.move_on_after(self._seconds_left()) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_when_hurried, scope)
                nursery.start_soon(self._log_what_is_unwritten)
                await self.operations.close()
                try:
                    await self._backend.sync_all()
                except Failure as failure:
                    log.error("not everything written is durable: %s", failure.message)
                nursery.cancel_scope.cancel()
        if scope.cancelled_caught:
            self._backend.give_up()

    def _seconds_left(self) -> float:
        """The time left until the shutdown deadline, which the first call sets."""
        now = self.env.clock.monotonic()
        self._end_by = min(self._end_by, now + self.config.sync_timeout_s)
        return max(0.0, self._end_by - now)

    async def _cancel_when_hurried(self, scope: trio.CancelScope) -> None:
        await self._hurry.wait()
        scope.cancel()

    async def _log_what_is_unwritten(self) -> None:
        await self.env.clock.sleep(LOG_AFTER_S)
        log.warning(
            "%s: waiting for the cluster to take what was written, for %.0f s at most: %s. Another"
            " SIGTERM gives it up",
            self.place.mountpoint,
            self._seconds_left(),
            self._backend.unwritten() or "it is to be made durable",
        )

    def _mount(self) -> int | None:
        """Mount.

        Returns the descriptor of /dev/fuse, which pyfuse3 does not show; None if not found.
        """
        self._threads.before_start = lambda: self._guard.start(
            self.place.mountpoint, self._device, self._kernel.descriptor
        )
        before = _fuse_descriptors()
        self.begin_session(self.place.mountpoint)
        new = [d for d in _fuse_descriptors() if d not in before]
        return new[0] if len(new) == 1 else None

    def begin_session(self, where: str) -> None:
        self._calls.install()
        try:
            pyfuse3.init(self.operations, where, self.place.options)
        except RuntimeError as error:
            about = f"cannot mount at {self.place.mountpoint}: {error}"
            raise Failure(Code.ERRNO, about, errno=errno.EPERM) from None
        lacking = self._calls.lacking()
        if lacking and self.place.root != pyfuse3.ROOT_INODE:
            pyfuse3.close()
            raise Failure(Code.CONFIG, f"this installation cannot mount a volume: {lacking}")
        if lacking and self.place.local_locks:
            log.warning("locks, fallocate, holes and flags are the kernel's own: %s", lacking)
        elif lacking:
            pyfuse3.close()
            text = f"file locks would not hold between mounts ({lacking}); if you accept that, "
            raise Failure(Code.CONFIG, f"{text}mount with --local-locks")

    async def _when_started(
        self, on_ready: Callable[[], None], known: Callable[[], Awaitable[None]] | None
    ) -> None:
        await self.operations.started.wait()
        mountpoint = self.place.mountpoint
        mounted = mountpoints.mounted_at(mountpoint)
        if mounted is not None:
            self._device = self._threads.device = self._kernel_leases.device = mounted.device
            self._raise_read_ahead()
            await self.env.run_blocking(partial(systemd.mark_as_network, mounted), LANE)
        if known is not None:
            text = "is mounted, but no master answers yet. Programs wait there until one does"
            print(f"dfs: {mountpoint} {text}", file=sys.stderr)
            on_ready()
            await known()
        # In a thread, because the request goes through the kernel and comes back to this event
        # loop.
        await self.env.run_blocking(lambda: mountpoints.look_at(mountpoint), LANE)
        log.info("%s is mounted at %s", self.place.cluster, mountpoint)
        if known is None:
            on_ready()
        else:
            await self.operations.root.end_checks(self.env.clock)

    def _raise_read_ahead(self) -> None:
        try:
            mountpoints.set_read_ahead(self._device, self.config.read_ahead_kb)
        except OSError as error:
            log.debug("read-ahead stays as it is: %s", error)

    async def _unmount_on_stop(
        self, stop: trio.Event, fast: waiter.Waiter | None, session: trio.CancelScope
    ) -> None:
        await stop.wait()
        try:
            await self._unmount()
            return  # the kernel ends the session by itself
        except Failure as failure:
            if failure.errno != errno.EBUSY:
                log.warning("cannot unmount: %s", failure.message)
        log.warning("%s is in use: its programs lose it now", self.place.mountpoint)
        if self.operations.root.is_unknown:  # so they have written nothing
            session.cancel()
            return
        await self.hand_over()
        if fast is not None:
            fast.end()
        pyfuse3.terminate()
        # Handlers that wait for the cluster get some time, although nobody sees their answers.
        await self.env.clock.sleep(self.config.stop_timeout_s)
        session.cancel()

    async def _end_when_late(self, stop: trio.Event, session: trio.CancelScope) -> None:
        """End the FUSE session at the shutdown deadline, even if the kernel has more to write."""
        await stop.wait()
        await self.env.clock.wait(self._hurry, self._seconds_left())
        self._abort()
        session.cancel()

    async def _end_when_unmounted(self, fast: waiter.Waiter, session: trio.CancelScope) -> None:
        """End the FUSE session some time after an unmount, even if handlers are still waiting."""
        await fast.ended.wait()
        await self.env.clock.wait(self._hurry, self.config.stop_timeout_s)
        session.cancel()

    async def _unmount(self) -> None:
        mountpoint = self.place.mountpoint
        await self.env.run_blocking(lambda: mountpoints.unmount(mountpoint, lazy=False), LANE)

    async def _sync_all(self) -> None:
        """Do what `dfs sync` asks for, after the kernel was asked to write its dirty pages."""
        await self._until_handed_over()
        await self.kernel_cache.files.settle_all()
        await self._backend.sync_all()

    async def _until_handed_over(self) -> None:
        """Wait for a limited time until the kernel has no more to write.

        On a FUSE file system syncfs(2) does not wait for the writes that it begins. So the mount
        takes it as finished when no write has arrived for a short while.
        """
        operations, clock = self.operations, self.env.clock
        with clock.move_on_after(self.config.stop_timeout_s):
            while True:
                begun = operations.writes.begun
                await clock.sleep(self.config.quiet_s)
                if operations.writes.begun == begun == operations.writes.ended:
                    return

    async def hand_over(self) -> None:
        """Have the kernel write back the dirty pages of mappings, while the mount still serves."""
        mountpoint = self.place.mountpoint
        try:
            await self.env.run_blocking(lambda: mountpoints.sync_file_system(mountpoint), LANE)
        except OSError as error:
            log.error("%s: not everything could be flushed: %s", mountpoint, error)
        await self._until_handed_over()

    async def _end_session(self) -> None:
        """End the session with the kernel, also when the mount ends by an error.

        pyfuse3 detaches what is still mounted. That does not help if a FUSE notification waits in
        the kernel for a lock, and the lock is held by a request that nobody will answer any more.
        Our own thread is then in the middle of its write to /dev/fuse, and keeps the connection
        alive. Only aborting the connection ends this.
        """
        cache = self.kernel_cache
        notices = (cache.names, cache.pages, cache.files.notices)
        for queue in notices:
            queue.stop()
        seconds = self.config.stop_timeout_s
        with trio.CancelScope(shield=True):
            await self._calls.end()
            for queue in notices:
                if not await self.env.clock.wait(queue.idle, seconds):
                    self._abort()
                    await queue.idle.wait()
        self._kernel.descriptor = None  # another file may soon get its number
        pyfuse3.close()
        self._guard.stop()
        self.kernel_cache.mount_is_over()

    def _abort(self) -> None:
        mounted = mountpoints.mounted_at(self.place.mountpoint)
        if mounted is None or mounted.device != self._device:
            return
        try:
            mountpoints.abort(mounted)
        except (Failure, OSError) as error:
            log.error("%s cannot be aborted and may hang: %s", mounted.mountpoint, error)


def _fuse_descriptors() -> list[int]:
    """This process's descriptors of /dev/fuse."""
    found = []
    for name in sorted(os.listdir("/proc/self/fd"), key=int):
        try:
            if os.readlink(f"/proc/self/fd/{name}") == FUSE_DEVICE:
                found.append(int(name))
        except FileNotFoundError:
            continue  # the descriptor that was used to list the directory
    return found
