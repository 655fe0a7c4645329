"""Moves the large files of an encrypted folder. They travel whole (E3).

An upload is encrypted into the staging directory first, and resumes only from that ciphertext.

A download is authenticated block by block, but no server knows its sum. So a second staged file has
a *check* for each piece: the SHA-256 of the file's header and of the sum up to the piece's end.
What an earlier process has left counts only as far as these agree.
"""

import errno
import hashlib
from contextlib import closing
from functools import partial

from dfs.errors import Code, ignoring
from dfs.remote.crypt.contents import (
    HEADER_BYTES,
    PLAIN_BLOCK_BYTES,
    STORED_BLOCK_BYTES,
    Decryptor,
    Encryptor,
    stored_range,
    stored_size,
    undecryptable,
)
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import NAME_MAX_BYTES, TOO_LONG
from dfs.remote.drive import reading
from dfs.remote.drive.encrypted_api import EncryptedApi
from dfs.remote.drive.executable_bit import to_download
from dfs.remote.drive.seams import Env, File, Folder, Name
from dfs.remote.drive.staging import checks_name, ciphertext_name
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import Download, Upload
from dfs.remote.drive.team_modes import for_local_mode
from dfs.remote.drive.transfers import Advance, Staged, Transfers, file_of, finish, upload_key
from dfs.remote.sync_protocol.deltas import Span
from dfs.remote.sync_protocol.messages import DATA_MAX_BYTES

PIECE_BYTES = DATA_MAX_BYTES // STORED_BLOCK_BYTES * PLAIN_BLOCK_BYTES  # of a download
CHECK_BYTES = 32
SLICE_BYTES = 256 << 10  # stays in the processor's cache; 4 MiB at once take nearly twice as long


class EncryptedTransfers(Transfers):
    def __init__(
        self, env: Env, state: State, folder: Folder, api: EncryptedApi, advance: Advance, key: Key
    ) -> None:
        super().__init__(env, state, folder, api, advance)
        self._encrypted_api, self._contents = api, key.contents

    # -- downloads

    async def download(self, step: Download, name: Name) -> Staged:
        staged, size_bytes = self.staging.new_name(), step.remote.size_bytes
        checks_bytes = -(-size_bytes // PIECE_BYTES) * CHECK_BYTES
        async with (
            self.staging.part(step, staged) as file,
            self.staging.kept_file(checks_name(step), checks_bytes) as checks,
        ):
            sum, old = await self._receive(step, file, checks), None
            if step.replaces:
                with closing(self.folder.open(name)) as present:
                    old = present.stat()
            remote = to_download(step.remote, step.replaces, self.state.synced(step.at.spot))
            return Staged(staged, finish(file, sum, for_local_mode(self.state, remote), old))

    async def _receive(self, step: Download, file: File, checks: File) -> bytes:
        """Decrypt into the file what it lacks, and return its sum."""
        wanted = self._encrypted_api.stored_file(file_of(step, step.remote))
        read = partial(self.patiently, self._encrypted_api.stored.ranges, "read", wanted)
        (header,) = await read([(0, HEADER_BYTES)])
        part = _CheckedPart(file, checks, header)

        def take(offset: int, length: int, blocks: bytes) -> None:
            data = self._contents.decrypt_range(header, blocks, offset, length)
            if len(data) != length:
                raise undecryptable()
            part.write(offset, data)

        for offset in range(0, step.remote.size_bytes, PIECE_BYTES):
            length = min(PIECE_BYTES, step.remote.size_bytes - offset)
            if not (
                part.is_resuming and await self.env.run_blocking(partial(part.keep, offset, length))
            ):
                (blocks,) = await read([stored_range(offset, length)])
                await self.env.run_blocking(partial(take, offset, length, blocks))
                self.advance(step, offset, length)
        return part.sum()

    # -- uploads

    async def _upload_file(self, step: Upload, file: File) -> str:
        if len(step.at.name) > NAME_MAX_BYTES:
            raise OSError(errno.ENAMETOOLONG, TOO_LONG)
        begun = [id for id, key in self.uploads.items() if key == upload_key(step)]
        for id in (id for id in begun if id in self._encrypted_api.sealed):
            with ignoring(errno.ENOENT):  # only its name was refused
                return (await self.patiently(self.api.resume_upload, id)).id
        size_bytes = stored_size(step.local.size_bytes)
        async with self.staging.kept_file(ciphertext_name(step), size_bytes) as staged:
            sum = await self._sum_if_whole(step, staged) if begun else b""
            if not sum:
                for id in begun:
                    await self.patiently(self.give_up, id)
                sum = await self._encrypt(step, file, staged)
            if self.restless.needs_copy(step):
                self.restless.from_copy[step.at] = step
            id = await self.send(step, staged, None, [Span(0, size_bytes, None)], None)
            if await self.patiently(self.api.seal, id) != sum:
                await self.give_up(id)
                raise reading.changed()
        self._encrypted_api.sealed[id] = sum
        return id

    async def _encrypt(self, step: Upload, file: File, staged: File) -> bytes:
        """Returns the ciphertext's sum. Raises ESTALE unless the file is as scanned (D3)."""
        encryptor = Encryptor(self._contents, self.env.random.token)
        plain_sum, written = hashlib.sha256(), _Written(staged)

        def take(data: bytes) -> None:
            for start in range(0, len(data), SLICE_BYTES):
                plain = data[start : start + SLICE_BYTES]
                plain_sum.update(plain)
                written.append(encryptor.add(plain))

        await reading.feed(self.env, file, step.local.size_bytes, take)
        if plain_sum.digest() != step.local.sum:
            raise reading.changed()
        written.append(encryptor.add(b"", is_last=True))
        return written.sum()

    async def _sum_if_whole(self, step: Upload, staged: File) -> bytes:
        """Return the sum of what an earlier attempt has staged; b"" unless that is the file."""
        decryptor = Decryptor(self._contents)
        plain_sum, stored_sum = hashlib.sha256(), hashlib.sha256()

        def take(data: bytes) -> None:
            stored_sum.update(data)
            plain_sum.update(decryptor.add(data))

        with ignoring(Code.ERRNO):
            await reading.feed(self.env, staged, staged.stat().size_bytes, take)
            plain_sum.update(decryptor.add(b"", is_last=True))
        return stored_sum.digest() if plain_sum.digest() == step.local.sum else b""

    def forget(self, id: str) -> None:
        super().forget(id)
        self._encrypted_api.sealed.pop(id, None)


class _CheckedPart:
    """A download that is kept or written piece by piece, in order."""

    def __init__(self, file: File, checks: File, header: bytes) -> None:
        self._file, self._checks, self._header = file, checks, header
        self._hash = hashlib.sha256()
        self.is_resuming = checks.stat().size_bytes > 0

    def keep(self, offset: int, length: int) -> bool:
        """Whether the file has this piece already."""
        longer = self._hash.copy()
        longer.update(self._file.read(offset, length))
        noted = self._checks.read(offset // PIECE_BYTES * CHECK_BYTES, CHECK_BYTES)
        self.is_resuming = noted == self._check(longer.digest())
        if self.is_resuming:
            self._hash = longer
        return self.is_resuming

    def write(self, offset: int, data: bytes) -> None:
        self._file.write(offset, data)
        self._hash.update(data)
        self._checks.write(offset // PIECE_BYTES * CHECK_BYTES, self._check(self.sum()))

    def sum(self) -> bytes:
        return self._hash.digest()

    def _check(self, sum: bytes) -> bytes:
        return hashlib.sha256(self._header + sum).digest()


class _Written:
    """A file that is written from its start, and the sum of that."""

    def __init__(self, file: File) -> None:
        self._file, self._hash = file, hashlib.sha256()
        self._size_bytes = 0

    def append(self, data: bytes) -> None:
        self._file.write(self._size_bytes, data)
        self._hash.update(data)
        self._size_bytes += len(data)

    def sum(self) -> bytes:
        return self._hash.digest()
