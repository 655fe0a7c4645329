"""Answers the calls of CSI's node service: mounts a volume once, and binds that into each pod.

The mount has the volume as its root and shows no snapshots, so no path leads out of it. Nothing is
unmounted before its data is durable.
"""

import logging
import os
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import trio

from dfs.daemon.mountinfo import Mounted, mount_table, mounted_at, source_of
from fuse.csi import messages as m
from fuse.csi.calls import (
    MULTI_NODE,
    Jobs,
    Methods,
    RefusedError,
    flags_of,
    invalid,
    require,
    unknown_attributes,
    unsupported,
)
from fuse.csi.controller import Connect
from fuse.csi.devices import Devices
from fuse.csi.server import answering
from fuse.lifecycle import mountpoints, options, request_timeouts
from fuse.resuming import writers
from fuse.resuming.state import INIT, Wanted, this_boot, waiting_writes

log = logging.getLogger(__name__)

_CAPABILITIES = {  # as the CSI specification names and numbers them
    "STAGE_UNSTAGE_VOLUME": 1,
    "GET_VOLUME_STATS": 2,
    "SINGLE_NODE_MULTI_WRITER": 5,
}
OFFERS = tuple(_CAPABILITIES.values())
SERVED_WITHIN_S, LOOK_S = 60.0, 0.05
ENDS_WITHIN_S = 10.0
PROTECTIONS = frozenset({"ro", "noexec", "nosuid", "nodev"})


class Node:
    def __init__(
        self, id: str, cluster: str, devices: Devices, connect: Connect, jobs: Jobs
    ) -> None:
        self._id, self._cluster, self._devices = id, cluster, devices
        self._connect, self._jobs = connect, jobs

    def methods(self) -> Methods:
        offers = m.Capabilities(tuple(m.Capability(m.Number(one)) for one in OFFERS))
        methods: Methods = {
            "NodeGetInfo": answering(m.ById(self._id)),
            "NodeGetCapabilities": answering(offers),
            "NodeStageVolume": (m.Stage, self._stage),
            "NodePublishVolume": (m.Publish, self._publish),
            "NodeUnpublishVolume": (m.AtPath, partial(self._unmount, True)),
            "NodeUnstageVolume": (m.AtPath, partial(self._unmount, False)),
            "NodeGetVolumeStats": (m.AtPath, self._stats),
        }
        return {f"csi.v1.Node/{name}": method for name, method in methods.items()}

    async def _living(self, path: str) -> tuple[Mounted, Path] | None:
        """Return the mount at that path, with its directory. A dead one is removed."""
        await _blocking(self._devices.look)
        if (mounted := _ours(path)) is None:
            return None
        if (directory := self._devices.directory_of(mounted)) is not None:
            return mounted, directory
        if not self._devices.is_complete:
            raise RefusedError("UNAVAILABLE", "another process of the driver does not answer")
        log.warning("%s: all processes that held this mount have ended: unmounting it", path)
        mountpoints.unmount(path, lazy=True)
        return None

    async def _stage(self, request: m.Stage) -> m.Empty:
        id, capability = request.volume_id, request.volume_capability
        require(volume_id=id, path=request.staging_target_path, volume_capability=capability)
        assert capability is not None
        if problem := unsupported([capability]):
            raise invalid(problem)
        path = _resolved(request.staging_target_path)
        await self._jobs.run(path, request, partial(self._mount, request, path))
        if problem := await self._differences(path, _flags(capability)):
            raise RefusedError("ALREADY_EXISTS", problem)
        return m.Empty()

    async def _differences(self, staged: str, flags: list[str]) -> str:
        """Return why the staged mount cannot give a pod these options; "" if it can."""
        if (found := await self._living(staged)) is None:
            raise RefusedError("UNAVAILABLE", f"the mount at {staged} has just ended")
        mounted = Wanted.read(found[1])
        has, wants = options.parse(mounted.options), options.parse(flags)
        lacks_writes = "ro" in has.kernel - wants.kernel
        lacks_sync = wants.sync and not has.sync
        if not lacks_writes and not lacks_sync and wants.atime == has.atime:
            return ""
        text = f"{mounted.path} is mounted with {','.join(mounted.options)} on this node: stop its"
        return f"{text} pods, or give this PersistentVolume a handle such as {mounted.path}#2"

    async def _mount(self, request: m.Stage, path: str) -> None:
        id = request.volume_id
        if found := await self._living(path):
            _must_show(found[1], id, path)
            await _until_served(found[1], id, path)
            return
        request_timeouts.must_be_off()
        wanted = await self._wanted(request, path)
        async with AsyncExitStack() as until_served:
            if wanted.writer:
                volumes = await until_served.enter_async_context(self._connect(wanted.inode))
                shard = await volumes.client.client_of(wanted.inode)
                if other := await writers.claim(shard, wanted.inode, self._id):
                    text = f"{id} is ReadWriteOnce, and node {other} has mounted it: stop its pods"
                    text += f" there, or add the mount option {MULTI_NODE} to share it"
                    raise RefusedError("FAILED_PRECONDITION", text)
            await _until_served(await self._connect_kernel(wanted), id, path)

    async def _wanted(self, request: m.Stage, path: str) -> Wanted:
        """Check a request for a new mount."""
        id, capability = request.volume_id, request.volume_capability
        assert capability is not None
        for name in list(self._devices.ended):
            with suppress(FileNotFoundError):
                if (left := waiting_writes(self._devices.mounts / name)) and left.path == id:
                    text = f"the last writes to {id} are not passed on yet: see the mounts' log"
                    raise RefusedError("UNAVAILABLE", text)
        flags = ("nosuid", "nodev", *_flags(capability))
        mode = (capability.access_mode or m.Number()).value
        writes = "ro" not in options.parse(flags).kernel and mode not in m.READ_ONLY_MODES
        async with self._connect() as volumes:
            volume = await volumes.get(id, only_reads=not writes)
            shard = await volumes.client.client_of(volume.attributes.inode)
            is_at_mirror = shard.shared.sessions.serves_until_ns > 0
        _must_be_the_kubelets(path)
        if problem := unknown_attributes(request.volume_context):
            log.warning("%s: %s", id, problem)  # Kubernetes lets nobody remove them
        is_shared = MULTI_NODE in (*flags_of(capability), *request.volume_context)
        is_sole = writes and mode in m.ONE_NODE_WRITER_MODES and not is_shared and not is_at_mirror
        writer = self._id if is_sole else ""
        return Wanted(path, id, volume.attributes.inode, flags, this_boot(), writer=writer)

    async def _connect_kernel(self, wanted: Wanted) -> Path:
        kernel = options.parse(wanted.options).kernel
        device = mountpoints.connect(wanted.mountpoint, source_of(self._cluster), kernel)
        mounted = _ours(wanted.mountpoint)
        assert mounted is not None
        return await _blocking(self._devices.add, mounted, device, wanted)

    async def _publish(self, request: m.Publish) -> m.Empty:
        id, capability = request.volume_id, request.volume_capability
        require(volume_id=id, target_path=request.target_path, volume_capability=capability)
        assert capability is not None
        if not request.staging_target_path:
            raise RefusedError("FAILED_PRECONDITION", "staging_target_path is missing")
        if problem := unsupported([capability]):
            raise invalid(problem)
        mode = (capability.access_mode or m.Number()).value
        flags = ["nosuid", "nodev", *_flags(capability)]
        if request.readonly or mode in m.READ_ONLY_MODES:
            flags.append("ro")
        staged, path = _resolved(request.staging_target_path), _resolved(request.target_path)
        stage = m.Stage(id, staged, capability, request.volume_context)

        async def publish() -> m.Empty:
            # The kubelet stages only once, but the mount may have ended since.
            await self._jobs.run(staged, stage, partial(self._mount, stage, staged))
            if problem := await self._differences(staged, flags):
                raise RefusedError("FAILED_PRECONDITION", problem)
            kernel = options.parse(flags).kernel
            if found := await self._living(path):
                _must_show(found[1], id, path)
                if differing := sorted((found[0].options ^ kernel) & PROTECTIONS):
                    raise RefusedError("ALREADY_EXISTS", f"{path} differs in {','.join(differing)}")
            else:
                if mode == m.ONE_POD_MODE:
                    _must_be_unused(staged, id)
                _must_be_the_kubelets(os.path.dirname(path))
                os.makedirs(path, 0o750, exist_ok=True)
                mountpoints.bind(staged, path, kernel)
            return m.Empty()

        return await self._jobs.run(path, request, publish)

    async def _unmount(self, removes: bool, request: m.AtPath) -> m.Empty:
        require(volume_id=request.volume_id, path=request.path)
        path = _resolved(request.path)

        async def unmount() -> m.Empty:
            while found := await self._living(path):
                _must_show(found[1], request.volume_id, path)
                try:
                    await _blocking(mountpoints.sync_all, path)
                except OSError as error:
                    log.error("%s: not all that was written is durable: %s", path, error)
                is_writer = bool(Wanted.read(found[1]).writer)
                await _blocking(partial(mountpoints.unmount, path, lazy=True))
                if is_writer and not removes:
                    await _until_cleared(found[1])
            if removes:
                with suppress(FileNotFoundError):
                    os.rmdir(path)
            return m.Empty()

        return await self._jobs.run(path, request, unmount)

    async def _stats(self, request: m.AtPath) -> m.Stats:
        require(volume_id=request.volume_id, volume_path=request.path)
        path = mountpoints.resolved(request.path)
        mounted = _ours(path)
        directory = mounted and self._devices.directory_of(mounted)
        if not directory or Wanted.read(directory).path != request.volume_id:
            raise RefusedError("NOT_FOUND", f"{request.volume_id} is not mounted at {path}")
        of = await self._jobs.run(("stats", path), request, partial(_blocking, os.statvfs, path))
        blocks = of.f_bavail, of.f_blocks, of.f_blocks - of.f_bfree
        available, total, used = (count * of.f_frsize for count in blocks)
        inodes = m.Usage(of.f_favail, of.f_files, of.f_files - of.f_ffree, m.INODES)
        return m.Stats((m.Usage(available, total, used, m.BYTES), inodes))


async def _blocking[T](work: Callable[..., T], *arguments: object) -> T:
    """Run `work` in a thread of its own, so that a hung mount holds up no other call."""
    limiter = trio.CapacityLimiter(1)
    return await trio.to_thread.run_sync(work, *arguments, abandon_on_cancel=True, limiter=limiter)


async def _until_served(directory: Path, id: str, path: str) -> None:
    with trio.move_on_after(SERVED_WITHIN_S):
        while not (directory / INIT).exists():  # noqa: ASYNC110 -- of another process
            await trio.sleep(LOOK_S)
        if await _blocking(mountpoints.describe, path) is not None:
            return
    text = f"no process serves {id} yet: see the log of `dfs csi run --role mounts` on this node"
    raise RefusedError("UNAVAILABLE", text)


async def _until_cleared(directory: Path) -> None:
    """Wait for the end of a mount's session, so that the next node is not refused."""
    with trio.move_on_after(ENDS_WITHIN_S):
        while await trio.Path(directory).exists():  # noqa: ASYNC110 -- of another process
            await trio.sleep(LOOK_S)


def _flags(capability: m.VolumeCapability) -> list[str]:
    """Return the options that concern the mount itself."""
    return [flag for flag in flags_of(capability) if flag != MULTI_NODE]


def _must_be_the_kubelets(directory: str) -> None:
    """Fail unless the kubelet's directory exists. No pod would see a mount in one made here."""
    if not os.path.isdir(directory):
        text = f"the driver does not see the kubelet's directory {directory}: set csi.kubeletDir"
        raise RefusedError("FAILED_PRECONDITION", f"{text} in the chart to its real --root-dir")


def _resolved(path: str) -> str:
    if not path.startswith("/") or "\0" in path:
        raise invalid(f"{path!r} is no absolute path")
    return mountpoints.resolved(path)


def _ours(path: str) -> Mounted | None:
    mounted = mounted_at(path)
    return mounted if mounted and mounted.kind == mountpoints.FILE_SYSTEM_TYPE else None


def _must_be_unused(staged: str, id: str) -> None:
    mounted = _ours(staged)
    assert mounted is not None
    for other in mount_table():
        if other.device == mounted.device and other.mountpoint != staged:
            text = f"{id} is for one pod at a time, and is in use at {other.mountpoint}"
            raise RefusedError("FAILED_PRECONDITION", text)


def _must_show(directory: Path, id: str, path: str) -> None:
    if (other := Wanted.read(directory).path) != id:
        raise RefusedError("ALREADY_EXISTS", f"{path} has the volume {other}")
