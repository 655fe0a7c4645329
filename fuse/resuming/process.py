"""One process of a mount that outlives it: `python -m fuse.resuming.process CONFIG STATE DEVICE`.

DEVICE is the inherited descriptor of /dev/fuse. The process ends in the usual way once the mount is
unmounted. After a signal or an error it leaves the mount to the next process: it answers no request
with an error, and keeps its session, whose locks and open files the next one takes over.
"""

import ctypes
import errno
import logging
import os
import select
import struct
import sys
import threading
import time
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

import trio
from setproctitle import setproctitle

from dfs import config as configuration
from dfs.client import Client
from dfs.client.shards.router import open_router
from dfs.daemon.process import log_as, run_process
from dfs.errors import Failure
from dfs.runtime.real import RealEnv
from fuse import calls, waiter
from fuse.coherence.limits import report_limits
from fuse.kernel import is_at_least
from fuse.lifecycle import mountpoints, options
from fuse.lifecycle.mounting import Mounting, MountOptions
from fuse.resuming import writers
from fuse.resuming.journal import Journal
from fuse.resuming.operations import ResumableOperations
from fuse.resuming.state import INIT, SYNCED, Facts, Wanted, try_lock, write_whole
from fuse.resuming.takeover import save_aside, take_over

log = logging.getLogger(__name__)

REPLY = struct.Struct("=IiQ")  # fuse_out_header
RESEND = 7  # FUSE_NOTIFY_RESEND, from Linux 6.9 on
_RESENDS = (6, 9)
CLONE_FILES = 0x400
REQUEST_MAX_BYTES = 2 << 20
FINISH_S, FLUSH_S, LOOK_S = 3.0, 15.0, 0.01  # for requests in progress; for unwritten data
WRITER_LOOK_S = 0.25  # the client answers from its cache
RECENT_REQUESTS, PAUSE_S, LOCK_TRIES = 100_000, 0.5, 20


class Resumed(Mounting):
    """Serves a mount that exists."""

    def __init__(
        self, client: Client, config: configuration.Client, directory: Path, device: int
    ) -> None:
        wanted = Wanted.read(directory)
        asked = options.parse(wanted.options)
        place = MountOptions(
            wanted.mountpoint,
            config.cluster,
            allow_other=True,
            sync=asked.sync,
            atime=asked.atime,
            kernel_options=asked.kernel,
            snapshots=b"",
            root=wanted.inode,
        )
        self._client, self._directory, self._descriptor = client, directory, device
        self._facts = Facts(directory)
        self._journal = Journal(client, directory, self._facts)
        operations = partial(ResumableOperations, self._journal, self._facts)
        super().__init__(client.shared.env, client, config.mount, place, None, operations)
        self._waiter: waiter.Waiter | None = None
        self._resends = True
        client.snapshots_name, client.shared.leases.caches = b"", self.kernel_cache
        assert client.shared.recovery is not None
        client.shared.recovery.top = wanted.inode
        self.want_lanes(client)
        report_limits(client)

    async def run(self, stop: trio.Event) -> None:
        """Return when the mount is unmounted. Otherwise the process ends here."""
        assert isinstance(self.operations, ResumableOperations)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._leave_on, stop)
                if Wanted.read(self._directory).writer:
                    await nursery.start(self._end_when_replaced)
                await take_over(self._client, self._directory, self._facts, self.operations)
                _remove_durably(self._directory / SYNCED)
                nursery.start_soon(self._journal.run)
                await self.serve(trio.Event(), lambda: None)
                nursery.cancel_scope.cancel()
        except Exception:  # an orderly end would answer the waiting requests with errors
            log.exception("%s: another process has to take over", self.place.mountpoint)
            _exit(1)

    async def _end_when_replaced(self, task_status: trio.TaskStatus[None]) -> NoReturn:
        """Exit as soon as another node has taken the volume, as it may if this one was silent."""
        wanted = Wanted.read(self._directory)
        assert self._client.shared.recovery is not None
        self._client.shared.recovery.objection = partial(writers.objection, wanted)
        await self._check_writer(wanted)
        task_status.started()
        while True:
            await self.env.clock.sleep(WRITER_LOOK_S)
            with suppress(Failure):  # nothing can be written without the masters either
                await self._check_writer(wanted)

    async def _check_writer(self, wanted: Wanted) -> None:
        if other := await writers.successor(self._client, wanted):
            log.error(writers.REPLACED, wanted.path, other)
            mounted = mountpoints.mounted_at(wanted.mountpoint)
            if mounted is not None and not mountpoints.has_ended(self._descriptor):
                with suppress(Failure):  # then the next process tries it, and serves nothing
                    mountpoints.abort(mounted)
            with trio.CancelScope(shield=True), self.env.clock.move_on_after(FLUSH_S):
                await self._client.flush_all()  # which saves this process's writes aside
                await self._journal.settle_all()
                await save_aside(self._client, self._directory, writers.TAKEN)  # and earlier ones'
            _exit(1)

    def _mount(self) -> int:
        calls.set_root(self.place.root)
        if (self._directory / INIT).exists():
            self._resends = self._resend()
        else:
            self._resend()  # in case a process has read INIT, and died
            select.select([self._descriptor], [], [])
            write_whole(self._directory / INIT, os.read(self._descriptor, REQUEST_MAX_BYTES))
        self.begin_session(f"/dev/fd/{self._descriptor}")
        calls.put_back((self._directory / INIT).read_bytes())
        return self._descriptor

    def _use(self, fast: waiter.Waiter) -> None:
        super()._use(fast)
        self._waiter, fast.has_request = fast, True
        self.kernel_cache.invalidate_all()

    def _resend(self) -> bool:
        """Have the kernel repeat the requests that are not answered. False if it cannot."""
        with suppress(OSError):
            return bool(os.write(self._descriptor, REPLY.pack(REPLY.size, RESEND, 0)))
        return False

    async def _when_started(self, *arguments: object) -> None:
        if not self._resends:
            threading.Thread(target=_refuse_earlier, args=(self._descriptor,), daemon=True).start()
        await self.operations.started.wait()
        self._invalidate_earlier_acls()
        await super()._when_started(lambda: None, None)
        self.kernel_cache.doubt_sizes()

    def _invalidate_earlier_acls(self) -> None:
        """Invalidate ACLs cached under the previous session's leases, which nobody would recall."""
        acls = self.kernel_cache.acls
        for (inode,) in self._facts.keys("acl"):
            acls.add(inode)
            acls.invalidate(inode)

    async def _leave_on(self, stop: trio.Event) -> NoReturn:
        await stop.wait()
        clock = self.env.clock
        with clock.move_on_after(FLUSH_S):
            if self._waiter is not None and not self._waiter.ended.is_set():
                self.stop_lanes()  # their reads reach handlers during the next wait
                await self.hand_over()
                if is_at_least(_RESENDS):  # otherwise a read that is left unanswered would fail
                    await self.kernel_cache.files.drop_for_good()
                self._waiter.is_paused = True
                await self.kernel_cache.files.settle_all()
                with clock.move_on_after(FINISH_S):  # a program may wait for a lock
                    while not self.operations.waiting.is_empty:
                        await clock.sleep(LOOK_S)
            with suppress(Failure):  # which its handle reports, or has reported
                await self._client.sync_all()
            await self._journal.settle_all()
            await self._return_leases()
        if any(self._directory.glob("*.writes")):
            log.warning("%s: writes wait on this machine for the cluster", self.place.mountpoint)
            for path in (*self._directory.iterdir(), self._directory):
                _sync(path)
            (self._directory / SYNCED).touch()
            _sync(self._directory)
        log.info("%s is left to the next process", self.place.mountpoint)
        _exit(0)

    async def _return_leases(self) -> None:
        """Return all leases. An unanswered recall would end the session, and its locks with it."""
        if self._waiter is not None and not self._waiter.ended.is_set():
            trust_s = max(self.config.kernel_trust_s, self.config.kernel_trust_names_s)
            await self.env.clock.sleep(trust_s)
            with suppress(Failure):
                await self._client.shared.leader.converse(self._client.shared.leases.return_all)

    async def _end_session(self) -> None:
        if mountpoints.has_ended(self._descriptor):
            await super()._end_session()
        else:  # an error is on its way to `run`, unless a blocked FUSE notification holds it up
            threading.Timer(FINISH_S, _exit, (1,)).start()

    def _abort(self) -> None:
        """Do nothing: the kernel has ended the connection already."""


def _refuse_earlier(descriptor: int) -> None:
    """Answer ESTALE to all that earlier processes may have read. The kernel repeats look-ups then.

    The numbers of these requests are not known, so all are tried, the newest first.
    """
    while not (first := calls.first_request()):
        time.sleep(LOOK_S)
    for count, number in enumerate(range(first - calls.STEP, 0, -calls.STEP), 1):
        with suppress(FileNotFoundError):
            os.write(descriptor, REPLY.pack(REPLY.size, -errno.ESTALE, number))
        if not count % RECENT_REQUESTS:
            time.sleep(PAUSE_S)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def _remove_durably(path: Path) -> None:
    with suppress(FileNotFoundError):
        path.unlink()
        _sync(path.parent)


def _exit(code: int) -> NoReturn:
    """Exit at once. An orderly end would close the session, and fail the waiting requests."""
    logging.shutdown()
    os._exit(code)


def _lock(directory: Path) -> bool:
    """Hold the directory's lock until this process is killed or ends.

    One of its threads may outlast that: a FUSE notification waits in the kernel until the next
    process has answered a request. So the lock belongs to a thread with descriptors of its own.
    """
    locked = Future[bool]()

    def hold() -> None:
        ctypes.CDLL(None).unshare(CLONE_FILES)
        try:
            for _ in range(LOCK_TRIES):  # supervisors take it for a moment, to see if it is free
                if is_held := try_lock(directory) is not None:
                    break
                time.sleep(LOOK_S)
            locked.set_result(is_held)
        except OSError as error:
            locked.set_exception(error)
        threading.Event().wait()

    threading.Thread(target=hold, daemon=True).start()
    return locked.result()


async def _run(
    config: configuration.Client, directory: Path, device: int, stop: trio.Event
) -> None:
    wanted = Wanted.read(directory)
    about = f"{os.uname().nodename} pid {os.getpid()} volume {wanted.path}"
    if wanted.writer:
        about = writers.labelled(about, wanted.writer, wanted.inode)
    sizes = bool(config.mount.follow_sizes)
    async with open_router(
        RealEnv("mount"),
        config,
        about,
        hard=True,
        kernel_caches=True,
        replays=True,
        follows_sizes=sizes,
    ) as router:
        client = await router.client_of(wanted.inode)  # one session is taken over, so one shard
        await Resumed(client, config, directory, device).run(stop)


def main(config_path: str, state: str, device: str) -> int:
    if not _lock(directory := Path(state)):
        return 0
    config = configuration.load(configuration.Client, config_path)
    path = Wanted.read(directory).path
    setproctitle(f"dfs mount of the volume {path}")
    log_as(f"mount {path}", config)
    logging.getLogger("pyfuse3").setLevel(logging.INFO)
    return run_process(partial(_run, config, directory, int(device)))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
