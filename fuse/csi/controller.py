"""Answers the calls of CSI's controller service. Each may be repeated, also to another process."""

import posixpath
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from functools import partial
from typing import Any

import trio

from dfs.errors import Failure
from fuse.csi import messages as m
from fuse.csi.calls import (
    MULTI_NODE,
    Jobs,
    Methods,
    RefusedError,
    invalid,
    refusal_of,
    require,
    unknown_attributes,
    unsupported,
)
from fuse.csi.server import answering
from fuse.csi.volumes import Found, Record, Settings, Volumes, id_in, snapshots_in

# Opens a session. It may get the inode of a volume that it is to claim (`fuse.resuming.writers`).
Connect = Callable[..., AbstractAsyncContextManager[Volumes]]

_CAPABILITIES = {  # as the CSI specification names and numbers them
    "CREATE_DELETE_VOLUME": 1,
    "LIST_VOLUMES": 3,
    "GET_CAPACITY": 4,
    "CREATE_DELETE_SNAPSHOT": 5,
    "LIST_SNAPSHOTS": 6,
    "CLONE_VOLUME": 7,
    "EXPAND_VOLUME": 9,
    "SINGLE_NODE_MULTI_WRITER": 13,
}
OFFERS = tuple(_CAPABILITIES.values())
PAGE_MAX, READY_S, TOKEN = 1000, 3.0, "after:"
FROM_KUBERNETES = "csi.storage.k8s.io/"


class Controller:
    def __init__(self, connect: Connect, root: str, jobs: Jobs) -> None:
        self._connect, self._root, self._jobs = connect, root, jobs
        self._snapshots = snapshots_in(root)
        self._sources = Counter[str]()  # snapshots that are being copied

    def methods(self) -> Methods:
        offers = m.Capabilities(tuple(m.Capability(m.Number(one)) for one in OFFERS))
        methods: Methods = {
            "ControllerGetCapabilities": answering(offers),
            "CreateVolume": (m.CreateVolume, self._create),
            "DeleteVolume": (m.ById, partial(self._delete, False)),
            "ValidateVolumeCapabilities": (m.Validate, self._validate),
            "ListVolumes": (m.ListAll, self._list),
            "GetCapacity": (m.GetCapacity, self._capacity),
            "ControllerExpandVolume": (m.Expand, self._expand),
            "CreateSnapshot": (m.CreateSnapshot, self._create_snapshot),
            "DeleteSnapshot": (m.ById, partial(self._delete, True)),
            "ListSnapshots": (m.ListAll, self._list_snapshots),
        }
        return {f"csi.v1.Controller/{name}": method for name, method in methods.items()}

    async def _job[T](self, id: str, request: object, work: Callable[[Volumes], Awaitable[T]]) -> T:
        async def run() -> T:
            async with self._connect() as volumes:
                return await work(volumes)

        return await self._jobs.run(id, request, run)

    def _is_snapshot(self, id: str) -> bool:
        return posixpath.dirname(id) == self._snapshots

    # -- volumes

    async def _create(self, request: m.CreateVolume) -> m.OneVolume:
        require(name=request.name, volume_capabilities=request.volume_capabilities)
        if problem := unsupported(request.volume_capabilities):
            raise invalid(problem)
        if request.mutable_parameters:
            raise invalid("dfs has no mutable parameters: use those of the StorageClass")
        source = request.content_source or m.ContentSource()
        if request.content_source and (source.snapshot is None) == (source.volume is None):
            raise invalid("the source of a volume is either a snapshot or a volume")
        record = Record(_own(request.parameters), (source.snapshot or source.volume or m.ById()).id)
        settings, id = Settings.of(record.parameters), id_in(self._root, request.name)
        least, most = _sizes(request.capacity_range)

        async def create(volumes: Volumes) -> int:
            if await volumes.find(id) is None:
                await self._fill(volumes, id, record, settings, least or most, source)
            await volumes.tidy(id)
            size_bytes = await volumes.capacity(found := await volumes.get(id))
            if found.record != record or not least <= size_bytes <= (most or size_bytes):
                raise RefusedError("ALREADY_EXISTS", f"{id} exists, and was made in another way")
            return size_bytes

        size_bytes = await self._job(id, request, create)
        modes = {one.access_mode.value for one in request.volume_capabilities if one.access_mode}
        is_mixed = m.MANY_WRITERS_MODE in modes and len(modes) > 1
        context = {MULTI_NODE: "true"} if is_mixed else {}
        return m.OneVolume(m.Volume(size_bytes, id, request.content_source, context))

    async def _fill(
        self,
        volumes: Volumes,
        id: str,
        record: Record,
        settings: Settings,
        size_bytes: int,
        source: m.ContentSource,
    ) -> None:
        if source.snapshot is None and source.volume is None:
            await volumes.make(id, record, settings, size_bytes)
            return
        with self._reading(record.source):
            found = await volumes.by_handle(record.source)
            if found is None or self._is_snapshot(found.id) != bool(source.snapshot):
                await volumes.tidy(id)
                raise RefusedError("NOT_FOUND", f"the source {record.source!r} does not exist")
            top = found.attributes
            if source.volume:
                top = await volumes.as_of(await volumes.cut(id, found), found)
            await _make(volumes, id, record, settings, size_bytes, top)

    @contextmanager
    def _reading(self, id: str) -> Iterator[None]:
        if self._jobs.is_running(id):
            raise RefusedError("ABORTED", f"another call for {id} is in progress")
        self._sources[id] += 1
        try:
            yield
        finally:
            self._sources -= Counter((id,))

    async def _delete(self, is_snapshot: bool, request: m.ById) -> m.Empty:
        require(id=request.id)
        if request.id in self._sources:
            raise RefusedError("ABORTED", f"{request.id} is being copied")
        if self._is_snapshot(request.id) == is_snapshot:
            await self._job(request.id, request, lambda volumes: volumes.delete(request.id))
        return m.Empty()

    async def _validate(self, request: m.Validate) -> m.Validated:
        require(volume_id=request.volume_id, volume_capabilities=request.volume_capabilities)
        async with self._connect() as volumes:
            record = (await volumes.get(request.volume_id)).record or Record()
        problem = unsupported(request.volume_capabilities)
        if problem := problem or unknown_attributes(request.volume_context):
            return m.Validated(None, problem)
        if _own(request.parameters) not in ({}, record.parameters):
            return m.Validated(None, "the volume was made with other parameters")
        confirmed = m.Confirmed(
            request.volume_context, request.volume_capabilities, request.parameters
        )
        return m.Validated(confirmed)

    async def _list(self, request: m.ListAll) -> m.Volumes:
        async with self._connect() as volumes:
            page, token = await _page(partial(volumes.listed, self._root), request)
            found = [m.Volume(await volumes.capacity(one), one.id) for one in page]
        return m.Volumes(tuple(map(m.OneVolume, found)), token)

    async def _capacity(self, request: m.GetCapacity) -> m.Number:
        if any(one.block is not None for one in request.volume_capabilities):
            return m.Number(0)
        async with self._connect() as volumes:
            return m.Number(await volumes.available_bytes())

    async def _expand(self, request: m.Expand) -> m.Number:
        require(volume_id=request.volume_id, capacity_range=request.capacity_range)
        least, most = _sizes(request.capacity_range)

        async def expand(volumes: Volumes) -> m.Number:
            volume = await volumes.get(request.volume_id, only_reads=False)
            size_bytes = await volumes.capacity(volume)
            if not size_bytes and not most:  # it has no limit, so a quota would shrink it
                return m.Number(least)
            if 0 < most < size_bytes:
                text = f"{volume.id} has {size_bytes} bytes already, and cannot shrink"
                raise RefusedError("OUT_OF_RANGE", text)
            if size_bytes < (least or most):
                await volumes.set_capacity(volume.id, size_bytes := least or most)
            return m.Number(size_bytes)

        return await self._job(request.volume_id, request, expand)

    # -- snapshots

    async def _create_snapshot(self, request: m.CreateSnapshot) -> m.OneSnapshot:
        """Create a snapshot. A large one is reported as not ready while it is being copied."""
        require(name=request.name, source_volume_id=request.source_volume_id)
        if _own(request.parameters):
            raise invalid("a VolumeSnapshotClass of dfs has no parameters")
        id, source = id_in(self._snapshots, request.name), request.source_volume_id

        async def create(volumes: Volumes) -> m.OneSnapshot:
            if await volumes.find(id) is None:
                volume = await volumes.get(source)
                cut = await volumes.cut(id, volume)
                record = Record({}, source, cut.taken_ns, await volumes.capacity(volume))
                await _make(volumes, id, record, Settings(), 0, await volumes.as_of(cut, volume))
            await volumes.tidy(id)
            found = await volumes.get(id)
            if found.record is None or found.record.source != source:
                raise RefusedError("ALREADY_EXISTS", f"{id} is a snapshot of another volume")
            return _snapshot(id, found.record, is_ready=True)

        is_made = False
        while not is_made:
            with trio.move_on_after(READY_S):
                return await self._job(id, request, create)
            async with self._connect() as volumes:
                if cut := await volumes.cut_before(id):
                    return _snapshot(id, Record({}, source, cut.taken_ns), is_ready=False)
                is_made = await volumes.find(id) is not None
        return await self._job(id, request, create)  # a silent shard makes it outlast READY_S

    async def _list_snapshots(self, request: m.ListAll) -> m.Snapshots:
        async def fitting(after: str) -> AsyncIterator[Found]:
            async for one in volumes.listed(self._snapshots, after):
                is_of_volume = one.record and request.source_volume_id in ("", one.record.source)
                if is_of_volume and request.snapshot_id in ("", one.id):
                    yield one

        async with self._connect() as volumes:
            page, token = await _page(fitting, request)
        found = (_snapshot(one.id, one.record, is_ready=True) for one in page if one.record)
        return m.Snapshots(tuple(found), token)


async def _make(volumes: Volumes, id: str, *how: Any) -> None:
    """Create the volume. A permanent error is not retried, so it must leave nothing behind."""
    try:
        await volumes.make(id, *how)
    except (Failure, ExceptionGroup, RefusedError) as error:
        if (refusal := refusal_of(error)) and refusal.status not in ("UNAVAILABLE", "ABORTED"):
            await volumes.tidy(id)
        if refusal and refusal.status == "RESOURCE_EXHAUSTED":
            text = f"{id} does not fit: check its size, the parameter `files`, and the free space"
            raise RefusedError(refusal.status, text) from error
        raise


def _own(parameters: dict[str, str]) -> dict[str, str]:
    return {key: value for key, value in parameters.items() if not key.startswith(FROM_KUBERNETES)}


def _sizes(asked: m.CapacityRange | None) -> tuple[int, int]:
    least, most = (asked.required_bytes, asked.limit_bytes) if asked else (0, 0)
    if min(least, most) < 0 or 0 < most < least:
        raise RefusedError("OUT_OF_RANGE", f"no size lies between {least} and {most} bytes")
    return least, most


def _snapshot(id: str, record: Record, *, is_ready: bool) -> m.OneSnapshot:
    time = m.Timestamp(*divmod(record.time_ns, 10**9))
    return m.OneSnapshot(m.Snapshot(record.size_bytes, id, record.source, time, is_ready))


async def _page(
    listed: Callable[[str], AsyncIterator[Found]], request: m.ListAll
) -> tuple[list[Found], str]:
    if request.starting_token and not request.starting_token.startswith(TOKEN):
        raise RefusedError("ABORTED", "the token is not known: list from the start")
    if request.max_entries < 0:
        raise invalid("max_entries is negative")
    page, token = list[Found](), ""
    async for one in listed(request.starting_token.removeprefix(TOKEN)):
        if len(page) == min(request.max_entries or PAGE_MAX, PAGE_MAX):
            token = token or TOKEN + posixpath.basename(page[-1].id)
            break
        page.append(one)
    return page, token
