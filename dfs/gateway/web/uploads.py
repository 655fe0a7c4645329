"""The state of uploads in pieces, which all gateways share.

All pieces go to their places in one hidden file in the file's folder. `web-uploads/ID/meta`
describes the upload. Beside it an empty file `piece-INDEX` says that a piece is durable, and
`claim-INDEX-TOKEN` that a request may be writing. A claim counts only if the upload was not closed
when the claim was committed. So whoever closes an upload and then finds no claim knows that nobody
writes to the file any more. `doubt-INDEX` says that two requests may have written a piece at the
same time. Its hash is checked again at the end.

`web-uploaded/ID` keeps the answer of a completed upload for clients that ask again.

Both are in the shard of the upload's folder (S8). Outside of shard 0 the id ends with `-sSHARD`.
"""

import errno
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable
from functools import partial
from typing import Literal, NamedTuple

import msgspec

from dfs.client import Client
from dfs.client.shards.isolation import in_each_shard, unless_away
from dfs.daemon import memory_budget
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.files.leftovers import Leftovers
from dfs.files.user_files import Files
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.web.api.schemas import File
from dfs.gateway.web.conditions import SaveOptions
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Rename
from dfs.rules.namespace.queries import Listed
from dfs.rules.namespace.shard_inodes import numbers, shard_of
from dfs.runtime import Buffer, Env
from dfs.tasks.periodic import Periodic

CHUNK_BYTES = 8 << 20  # doubled until a file has `CHUNKS_MAX` pieces at most
CHUNKS_MAX = 10_000
ID_BYTES = 16
IDLE_S = 5 * 86_400  # without a new piece, until an upload expires
ANSWER_S = 86_400  # for which the answer of a completed upload is kept
SWEEP_S = 3600.0
OPEN, COMPLETED = "web-uploads", "web-uploaded"
_PIECE, _CLAIM, _DOUBT = b"piece-", b"claim-", b"doubt-"
# A folder that cannot be changed must not stop the rest. A volume's old copy is read-only.
_STAYS = errno.ENOENT, errno.EPERM, errno.EROFS


class Upload(msgspec.Struct, frozen=True, omit_defaults=True):
    """An upload in progress. `closed`: no claims count any more. `sealed`: the file is final."""

    id: str
    folder: int
    hidden: bytes
    inode: int
    size_bytes: int
    wish: SaveOptions  # the name is part of the stored format
    hashes: dict[int, str] = {}
    state: Literal["open", "closed", "sealed"] = "open"
    is_of_device: bool = False  # a sync client has begun it, and can begin it again

    @property
    def chunk_bytes(self) -> int:
        found = CHUNK_BYTES
        while found * CHUNKS_MAX < self.size_bytes:
            found *= 2
        return found

    @property
    def count(self) -> int:
        return -(-self.size_bytes // self.chunk_bytes)

    def span(self, index: int) -> tuple[int, int]:
        """Return where a piece begins and ends."""
        return index * self.chunk_bytes, min(self.size_bytes, (index + 1) * self.chunk_bytes)


class Completed(msgspec.Struct, frozen=True):
    """An upload that has become a file."""

    upload: Upload
    file: File


class Records(NamedTuple):
    """The uploads of one shard."""

    shard: int
    open: Documents[Upload]
    completed: Documents[Completed]


class Uploads:
    """All uploads. An id begins with the uid of whoever has begun it.

    Callers check the rights. `may_upload` says whether a uid may still upload into a folder.
    """

    def __init__(
        self,
        env: Env,
        client: Client,
        may_upload: Callable[[int, int], Awaitable[bool]] | None = None,
    ) -> None:
        self._may_upload = may_upload
        self._env, self._client = env, client
        self._files = Files(env, client, ROOT, lasts=True)
        self.open = Documents(env, client, Upload, OPEN, "meta")
        self.completed = Documents(env, client, Completed, COMPLETED)
        self.leftovers = Leftovers(env, client)
        self.job = Periodic(
            env, "uploads", self.expire, lambda: env.clock.about(SWEEP_S), starts_at_once=True
        )

    def in_shard(self, shard: int) -> Records:
        return Records(shard, self.open.in_shard(shard), self.completed.in_shard(shard))

    def of(self, id: str) -> Records:
        """Return the records that have an upload with that id, if any do."""
        shards = (one for one in self._client.shards if id.endswith(f"-s{one}"))
        return self.in_shard(next(shards, 0))

    def new_id(self, uid: int, folder: int = 0) -> str:
        id, shard = f"{uid}-{self._env.random.token(ID_BYTES).hex()}", shard_of(folder)
        return f"{id}-s{shard}" if shard else id

    async def count_of(self, uid: int, folder: int = 0) -> int:
        """Return how many uploads a person has in progress in a folder's shard."""
        return len(await self._listed(await self._below(shard_of(folder), OPEN), b"%d-" % uid))

    async def needed(self, upload: Upload) -> list[int]:
        """Return the indexes of the pieces that are missing."""
        if upload.state != "open":
            return []
        listed = await self._listed(await self._state_of(upload), _PIECE)
        there = {int(entry.name.removeprefix(_PIECE)) for entry in listed}
        return [index for index in range(upload.count) if index not in there]

    async def is_claimed(self, upload: Upload) -> bool:
        """Whether a request may still be writing."""
        return bool(await self._listed(await self._state_of(upload), _CLAIM))

    async def doubted(self, upload: Upload) -> list[int]:
        """Return the indexes of the pieces with a hash that two requests may have written."""
        listed = await self._listed(await self._state_of(upload), _DOUBT)
        return [int(entry.name.removeprefix(_DOUBT)) for entry in listed]

    async def _note_rivals(self, files: Files, state: int, index: int) -> None:
        """Of two requests that overlap, the later one finds the other's claim or piece."""
        claims = await self._listed(state, _CLAIM + b"%d-" % index)
        if len(claims) > 1 or await files.child(state, _PIECE + b"%d" % index) is not None:
            await files.touch(state, _DOUBT + b"%d" % index)
            await files.commit()

    async def write(
        self, upload: Upload, index: int, data: AsyncIterable[Buffer], caller: Credentials
    ) -> None:
        """Write a piece, unless it is there, and return when it is durable. Raises ENOENT."""
        files, piece = self._files.anew(), _PIECE + b"%d" % index
        state = await self._state_of(upload)
        claim = _CLAIM + b"%d-" % index + files.hidden_name()
        if await files.child(state, piece) is None:
            await files.touch(state, claim)
            try:
                await files.commit()
                if index in upload.hashes:
                    await self._note_rivals(files, state, index)
                now = await self.of(upload.id).open.read(upload.id)
                if now is not None and now.state == "open":
                    await self._write(files, upload, index, data, caller)
                    await files.perform(Rename(state, claim, state, piece, 0, ROOT))
            finally:
                with files.clearing_up():
                    await files.unlink(state, claim)
        await files.commit()

    async def _write(
        self,
        files: Files,
        upload: Upload,
        index: int,
        data: AsyncIterable[Buffer],
        caller: Credentials,
    ) -> None:
        file = await self._client.open_file(upload.inode, caller, write=True)
        try:
            offset = upload.span(index)[0]
            async for piece in data:
                await file.write(offset, piece)
                offset += len(piece)
            await files.finish(file)
        except BaseException:
            await files.discard(0, b"", file)
            raise

    async def mark_written(self, upload: Upload, indexes: Iterable[int]) -> None:
        """Note pieces that are durable in the file, of an upload whose id nobody knows yet."""
        files, state = self._files.anew(), await self._state_of(upload)
        for index in indexes:
            await files.touch(state, _PIECE + b"%d" % index)
        await files.commit()

    async def has_file(self, upload: Upload) -> bool:
        """Whether the file still has its hidden name."""
        found = await self._files.child(upload.folder, upload.hidden)
        return found is not None and found.inode == upload.inode

    async def drop_file(self, upload: Upload) -> None:
        """Remove the hidden name."""
        if await self.has_file(upload):
            await self._files.unlink(upload.folder, upload.hidden)

    async def purge(self, id: str) -> None:
        """Remove an upload and its hidden file."""
        upload = await self.of(id).open.read(id)
        if upload is not None:
            await self.drop_file(upload)
        await self.of(id).open.remove_all(id)

    async def purge_forbidden(self) -> None:
        """Remove the uploads of people who have lost their right. They take the folder's quota."""
        for shard in self._client.shards:
            purging = partial(self._purge_forbidden, shard)
            await unless_away(self._client, numbers(shard).start, purging, None)

    async def _purge_forbidden(self, shard: int) -> None:
        async for id, upload in self.in_shard(shard).open.each():
            uid = int(id.partition("-")[0])
            if self._may_upload and not await self._may_upload(uid, upload.folder):
                with ignoring(*_STAYS):
                    await self.purge(id)

    async def expire(self) -> None:
        """Remove abandoned uploads, old answers and leftovers."""
        await in_each_shard(self._client, self._expire)
        await self.remove_leftovers(self._env.clock.wall_ns())

    async def _expire(self, shard: int) -> None:
        await self._purge_forbidden(shard)
        for id in await self._older(shard, OPEN, IDLE_S):
            with ignoring(*_STAYS):
                await self.purge(id)
        for id in await self._older(shard, COMPLETED, ANSWER_S):
            await self.in_shard(shard).completed.remove(id)

    async def remove_leftovers(self, now_ns: int) -> None:
        """Remove the old hidden files that belong to no upload."""
        notes = await self.leftovers.due(now_ns)
        await in_each_shard(self._client, partial(self._remove_leftovers, notes))

    async def _remove_leftovers(self, due: list[str], shard: int) -> None:
        notes = [note for note in due if shard_of(int(note.partition("-")[2])) == shard]
        uploads = self.in_shard(shard).open
        in_use = {upload.hidden async for _, upload in uploads.each()} if notes else set()
        for note in notes:
            await self.leftovers.remove(note, in_use)

    async def _older(self, shard: int, folder: str, age_s: float) -> list[str]:
        time = SteadyTime(self._client)
        listed = await self._listed(await self._below(shard, folder), b"")
        return [
            entry.name.decode()
            for entry in listed
            if await time.has_passed(entry.attributes.mtime_ns + age_s * 1e9)
        ]

    async def _state_of(self, upload: Upload) -> int:
        return await self._below(self.of(upload.id).shard, OPEN, upload.id)

    async def _below(self, shard: int, *names: str) -> int:
        """Return a directory of the gateways; 0 if it is missing."""
        return await self._files.gateway_folder(*names, shard=shard) or 0

    async def _listed(self, directory: int, prefix: bytes) -> list[Listed]:
        found = list[Listed]()
        if directory:
            async for entry in self._files.listed(directory, prefix):
                found.append(entry)
                memory_budget.keep("upload", len(found) * memory_budget.ENTRY_BYTES)
        return found
