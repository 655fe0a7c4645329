"""Moves the bytes of files: into the staging directory, or into an upload at the cluster.

Nothing here gives a file its name. If the other side has an older version of a large file, only the
differences travel (`dfs.remote.sync_protocol.deltas`). If the result has the wrong sum, the file
travels whole. A transfer waits out a lost connection, and goes on after a restart.
"""

import errno
import hashlib
import stat
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator
from contextlib import closing, nullcontext, suppress
from functools import partial
from typing import NamedTuple

from dfs.errors import Failure
from dfs.remote.drive import reading
from dfs.remote.drive.api import Api
from dfs.remote.drive.executable_bit import to_download
from dfs.remote.drive.nodes import Local, Remote
from dfs.remote.drive.originals import Originals
from dfs.remote.drive.restless import RestlessFiles
from dfs.remote.drive.seams import Env, File, Folder, Name, Stat
from dfs.remote.drive.staging import Staging
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import Download, Step, Upload
from dfs.remote.drive.team_modes import for_local_mode
from dfs.remote.sync_protocol import deltas, messages
from dfs.remote.sync_protocol.deltas import Part, Span
from dfs.remote.sync_protocol.messages import DATA_MAX_BYTES, ITEMS_MAX, SMALL_BYTES
from dfs.tasks import backoff

UPLOADS = "uploads"
UNMATCHED_MAX_BYTES = 128 << 20  # of runs, beyond which a file without any match travels whole
SEGMENTS_AT_ONCE_BYTES = 64 << 20
PAUSE_S, PAUSE_MAX_S, PATIENCE_S = 0.5, 15.0, 600.0
UploadKey = tuple[int, bytes]  # the remote folder, and the sum
Advance = Callable[[Step, int, int], None]


class Staged(NamedTuple):
    """A whole download that does not have its name yet."""

    name: Name
    local: Local


def file_of(step: Download | Upload, remote: Remote) -> messages.File:
    return messages.File(*step.at.remote, remote.version)


def revived_by(step: Upload) -> messages.File | None:
    """Return the removed file that an edit brings back."""
    return file_of(step, step.synced.remote) if step.synced and not step.replaces else None


def with_bit(mode: int, is_executable: bool) -> int:
    """Return the mode with which those who may read may also execute, or nobody."""
    if is_executable == bool(mode & stat.S_IXUSR):
        return mode
    return mode | stat.S_IXUSR | (mode & 0o444) >> 2 if is_executable else mode & ~0o111


class Transfers:
    """`advance` is called with offset and length of each piece that a transfer has finished."""

    def __init__(self, env: Env, state: State, folder: Folder, api: Api, advance: Advance) -> None:
        self.env, self.state, self.folder, self.api = env, state, folder, api
        self.advance = advance
        self.staging = Staging(folder, env.random)
        self.restless = RestlessFiles(state)
        self.originals = Originals(state, folder)
        self.uploads = state.setting(UPLOADS, dict[str, UploadKey], {})

    # -- downloads

    def clear_staging(self) -> None:
        self.staging.clear()

    def discard(self, name: Name) -> None:
        self.staging.discard(name)

    def require_space(self, size_bytes: int) -> None:
        self.staging.require_space(size_bytes)

    def stage(self, data: bytes, sum: bytes, remote: Remote, old: Stat | None) -> Staged:
        """Write a small file, with the time of the remote one and the permissions of the old."""
        with self.staging.new_file() as (name, file):
            file.write(0, data)
            return Staged(name, finish(file, sum, for_local_mode(self.state, remote), old))

    async def download(self, step: Download, name: Name) -> Staged:
        """Fetch a large file, or its rest. The local one, `name`, may have some of its bytes."""
        outline = await self.patiently(self.api.outline, file_of(step, step.remote))
        whole = [Span(0, step.remote.size_bytes, None)]
        staged = self.staging.new_name()
        async with self.staging.part(step, staged) as file:
            arrived_bytes = file.stat().size_bytes
            with closing(self.folder.open(name)) if step.replaces else nullcontext() as base:
                spans = await self._spans(step, base, outline) if base else whole
                sum = await self._assemble(step, file, base, spans, arrived_bytes)
                old = base.stat() if base else None
            if sum != outline.sum and (spans != whole or arrived_bytes):
                sum = await self._assemble(step, file, None, whole, 0)
            if sum != outline.sum:
                raise OSError(errno.EIO, "its download has another SHA-256 than the cluster's file")
            remote = to_download(step.remote, step.replaces, self.state.synced(step.at.spot))
            return Staged(staged, finish(file, sum, for_local_mode(self.state, remote), old))

    async def _spans(self, step: Download, base: File, outline: messages.Outlined) -> list[Span]:
        found, old = [], Local.of(base.stat())
        if old.size_bytes >= SMALL_BYTES:
            wanted = file_of(step, step.remote)
            found = await self._common(base, old, wanted, outline, is_upload=False)
        return deltas.covering(found, step.remote.size_bytes)

    async def _assemble(
        self, step: Download, file: File, base: File | None, spans: list[Span], arrived_bytes: int
    ) -> bytes:
        found, wanted = hashlib.sha256(), file_of(step, step.remote)

        def reread(offset: int, length: int) -> None:
            found.update(file.read(offset, length))

        def write(piece: list[Span], fetched: Iterator[bytes]) -> None:
            for offset, length, source in piece:
                data = (
                    next(fetched) if source is None or base is None else base.read(source, length)
                )
                file.write(offset, data)
                found.update(data)

        for piece in deltas.in_pieces(spans, DATA_MAX_BYTES):
            offset, length = piece[0].offset, sum(span.length for span in piece)
            if offset + length <= arrived_bytes:
                await self.env.run_blocking(partial(reread, offset, length))
                continue
            ranges = [(span.offset, span.length) for span in piece if span.source is None]
            data = await self.patiently(self.api.ranges, "read", wanted, ranges) if ranges else []
            await self.env.run_blocking(partial(write, piece, iter(data)))
            self.advance(step, offset, length)
        return found.digest()

    # -- uploads

    async def upload(self, step: Upload, name: Name) -> str:
        """Send a large file, and return the id of the sealed upload. Raises ESTALE (D3)."""
        with closing(self.folder.open(name)) as file:
            try:
                return await self._upload_file(step, file)
            finally:
                with suppress(OSError):
                    (now,) = self.folder.stats(name.directory, [name.name])
                    self.restless.note_end(step, is_overtaken=not step.local.is_as(now))

    async def _upload_file(self, step: Upload, file: File) -> str:
        if self.restless.needs_copy(step) and self.staging.has_space(step.local.size_bytes):
            return await self._upload_copy(step, file)
        return await self._upload(step, file, step.local)

    async def _upload_copy(self, step: Upload, file: File) -> str:
        """The sum decides whether the copy is the scanned version. A log may have grown since."""
        found, offset = hashlib.sha256(), 0

        def append(data: bytes) -> None:
            nonlocal offset
            copy.write(offset, data)
            found.update(data)
            offset += len(data)

        with self.staging.new_file() as (name, copy):
            await reading.feed(self.env, file, step.local.size_bytes, append)
            if found.digest() != step.local.sum:
                raise reading.changed()
            self.restless.from_copy[step.at] = step
            id = await self._upload(step, copy, None)
        self.discard(name)
        return id

    async def _upload(self, step: Upload, file: File, expected: Local | None) -> str:
        """Gives up as soon as the file is not as `expected`."""
        local, old = step.local, step.replaces
        base = file_of(step, old) if old is not None and old.size_bytes >= SMALL_BYTES else None
        _must_be(file, expected)
        found = []
        if base is not None:
            outline = await self.patiently(self.api.outline, base)
            found = await self._common(file, local, base, outline, is_upload=True)
        for known in (found, []) if found else (found,):
            spans = deltas.covering(known, local.size_bytes)
            id = await self.send(step, file, base, spans, expected)
            if await self.patiently(self.api.seal, id) == local.sum:
                return id
            await self.give_up(id)
        raise reading.changed()

    async def send(
        self,
        step: Upload,
        file: File,
        base: messages.File | None,
        spans: list[Span],
        expected: Local | None,
    ) -> str:
        upload = await self._begin(step, spans)
        needed = set(upload.needed)
        for index, piece in enumerate(deltas.in_pieces(spans, upload.piece_bytes)):
            length = sum(span.length for span in piece)
            new_bytes = sum(span.length for span in piece if span.source is None)
            _must_be(file, expected)
            if index in needed and (base is None or new_bytes > min(DATA_MAX_BYTES, length - 1)):
                data = await self.env.run_blocking(partial(file.read, piece[0].offset, length))
                await self.patiently(self.api.put_piece, upload.id, index, data)
            elif index in needed and base is not None:
                parts = await self.env.run_blocking(partial(_parts, file, piece))
                delta = messages.Piece(self.api.top, upload.id, index, base, parts)
                await self.patiently(self.api.put_delta, delta)
            self.advance(step, piece[0].offset, length)
        return upload.id

    async def _begin(self, step: Upload, spans: list[Span]) -> messages.Upload:
        key = upload_key(step)
        for id in [id for id, known in self.uploads.items() if known == key]:
            try:
                return await self.patiently(self.api.resume_upload, id)
            except Failure as failure:
                if failure.detail != "not_found":
                    raise
                self.forget(id)
        same = [(one.offset, one.length) for one in spans if one.source == one.offset]
        same = sorted(same, key=lambda one: -one[1])[:ITEMS_MAX]
        old = None if step.replaces is None else file_of(step, step.replaces)
        wanted = messages.BeginUpload(self.api.top, key[0], step.local.size_bytes, old, same)
        wanted.copy_of = self.originals.name_of(step)
        wanted.revives = revived_by(step)
        upload = await self.patiently(self.api.begin_upload, wanted)
        self.uploads[upload.id] = key
        self.state.set_setting(UPLOADS, self.uploads)
        await self.state.commit()
        return upload

    def forget(self, id: str) -> None:
        """An upload is over."""
        if self.uploads.pop(id, None):
            self.state.set_setting(UPLOADS, self.uploads)

    async def give_up_all_but(self, wanted: Container[UploadKey]) -> None:
        for id in [id for id, key in self.uploads.items() if key not in wanted]:
            await self.give_up(id)

    async def give_up(self, id: str) -> None:
        try:
            await self.api.give_up(id)
        except Failure as failure:
            if failure.retryable:
                raise
        self.forget(id)

    # -- both

    async def sum_of(self, file: messages.File) -> bytes:
        """Return the sum of a large remote file."""
        return (await self.patiently(self.api.outline, file)).sum

    async def _common(
        self,
        file: File,
        local: Local,
        remote: messages.File,
        outline: messages.Outlined,
        *,
        is_upload: bool,
    ) -> list[Span]:
        """Return the parts of the new version that the old one has, too."""
        outliner = deltas.Outliner()
        await reading.feed(self.env, file, local.size_bytes, outliner.add)
        ours, theirs = deltas.parts_of(outliner.finish()[1]), deltas.parts_of(outline.runs)
        (up, only_ours), (down, only_theirs) = (
            deltas.match(theirs, ours),
            deltas.match(ours, theirs),
        )
        found = up if is_upload else down
        is_hopeless = not found and local.size_bytes > UNMATCHED_MAX_BYTES
        if is_hopeless or not only_ours or not only_theirs:
            return found
        ours, theirs = [], []
        for run in only_ours:
            table = await self.env.run_blocking(partial(_segments, file, run))
            ours += deltas.parts_of(table, run.offset)
        for runs in _groups(only_theirs):
            ranges = [(run.offset, run.length) for run in runs]
            tables = await self.patiently(self.api.ranges, "segments", remote, ranges)
            for run, table in zip(runs, tables, strict=True):
                theirs += deltas.parts_of(table, run.offset)
        return found + (deltas.match(theirs, ours) if is_upload else deltas.match(ours, theirs))[0]

    async def patiently[T](self, call: Callable[..., Awaitable[T]], *arguments: object) -> T:
        clock = self.env.clock
        until_s = clock.monotonic() + PATIENCE_S
        failures = 0
        while True:
            try:
                return await call(*arguments)
            except Failure as failure:
                if not failure.retryable or clock.monotonic() > until_s:
                    raise
            failures += 1
            await clock.sleep(backoff.delay_s(failures, first_s=PAUSE_S, most_s=PAUSE_MAX_S))


def upload_key(step: Upload) -> UploadKey:
    """Return what identifies an upload. Equal files with other names have their own."""
    return step.at.remote[0], step.local.sum + step.at.name


def _must_be(file: File, expected: Local | None) -> None:
    if expected is not None and not expected.is_as(file.stat()):
        raise reading.changed()


def finish(file: File, sum: bytes, remote: Remote, old: Stat | None) -> Local:
    """Give a download its time and mode."""
    mode = None  # a new file has the usual one
    if old is not None or remote.is_executable or remote.local_mask != 0o777:
        mode = with_bit((old or file.stat()).mode & remote.local_mask, remote.is_executable)
    file.set(remote.mtime_ns, mode)
    return Local.of(file.stat(), sum)


def _parts(file: File, piece: list[Span]) -> list[bytes | messages.Range]:
    return [file.read(at, n) if source is None else (source, n) for at, n, source in piece]


def _segments(file: File, run: Part) -> bytes:
    return deltas.segments_of(file.read(run.offset, run.length))


def _groups(runs: Iterable[Part]) -> Iterator[list[Part]]:
    group, size_bytes = list[Part](), 0
    for run in runs:
        group.append(run)
        if (size_bytes := size_bytes + run.length) > SEGMENTS_AT_ONCE_BYTES or len(
            group
        ) == ITEMS_MAX:
            yield group
            group, size_bytes = [], 0
    if group:
        yield group
