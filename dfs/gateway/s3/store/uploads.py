"""Multipart uploads. Parts may arrive in any order, through any gateway, over days.

All parts go to one hidden file in the directory of the object. The first part to arrive sets the
part length. So each part has its place in the file, and to complete the upload the file only gets
its name. Before a request writes to a place it has to claim it. A part that is sent again, or after
the upload was completed, goes to a file of its own. The object is then copied together into a new
file. This also happens if parts have other lengths, or if a claim is left without a part.

The state of an upload is stored in its section (`sections`): `meta`; for each part `part-NUMBER`,
an empty file with the details in its extended attribute, so that one request lists a thousand
parts; `claim-NUMBER`; and `completing`, after which no more claims are given.

One request at a time completes an upload. `meta` names this request, until when it has the upload,
and the new file that it writes. Clients that wait too long send the request again. These requests
wait until the upload is over. If a hidden file that `meta` names is missing, it has become the
object. So if a gateway dies then, another one does not complete the upload again, and does not
overwrite a newer object.
"""

import errno
import hashlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from itertools import groupby

import msgspec

from dfs.client import Client, OpenFile
from dfs.client.classes import set_class
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring, os_failure
from dfs.files.content import claim_reading
from dfs.files.encrypted import RECORD
from dfs.files.replacing import PRIVATE
from dfs.files.user_files import is_errno, listed, pieces, stamp_of
from dfs.gateway.s3 import checksums
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import directories
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.cipher import Run, Sealer, Stream, in_runs
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.objects import ATTEMPTS as NAME_ATTEMPTS
from dfs.gateway.s3.store.objects import Objects, Rules
from dfs.gateway.s3.store.paths import split
from dfs.gateway.s3.store.record import Found, Record
from dfs.gateway.s3.store.sections import Section
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.runtime import Buffer, Env

PARTS_MAX = 10_000
SUMS_MAX = 1000  # checksums of parts that are stored
PART_MIN_BYTES = 5 << 20  # smallest size of all parts but the last
ID_BYTES, SALT_BYTES = 12, 7
COMPLETING = b"completing"
TERM_S = 30.0  # seconds for which a request has the upload to complete it, unless it renews that
ATTEMPTS = 5  # attempts to copy parts together that are sent again meanwhile
BUCKETS_KEPT = 100  # buckets whose uploads are cached
KEPT_BYTES = 512 << 10  # for the uploads of each
PART_BYTES = 1500  # of memory for one part
WAIT_S = 0.25  # seconds between two looks whether another request has completed the upload


class Upload(msgspec.Struct, omit_defaults=True):
    """An upload in progress. `file` is the hidden file for its parts."""

    key: str
    owner: int
    begun_ns: int
    record: Record
    directory: int = 0  # the directory of the object and the file
    file: str = ""
    part_bytes: int = 0  # 0: no part has arrived yet
    checksum: str = ""
    composite: bool = True
    id: str = ""
    # Headers about the object, which policies can test for each part.
    said: dict[str, str] | None = None
    holder: str = ""  # the request that completes or ends it
    until_ns: int = 0  # until when that request has it
    joined: str = ""  # the new file that it writes, which will become the object
    umask: int = 0  # the permissions that its ACL or the sources of copied parts deny


class Part(msgspec.Struct, omit_defaults=True):
    """One uploaded part: in the upload's file at `offset`, or in its own `file`."""

    number: int
    size_bytes: int
    etag: str
    modified_ns: int
    offset: int = 0
    file: str = ""
    sums: dict[str, str] = {}
    salt: int = 0  # for the encryption


@dataclass(frozen=True, slots=True)
class Wanted:
    """A part as the client describes it. `sums` may be empty."""

    number: int
    etag: str
    sums: dict[str, str]


@dataclass(frozen=True, slots=True)
class Completion:
    """The client's description of the object that it completes."""

    parts: list[Wanted]
    sums: dict[str, str]  # checksums of the whole, if the client sends any
    size_bytes: int | None


class Uploads:
    """The uploads of all buckets."""

    def __init__(self, env: Env, client: Client, buckets: Buckets, objects: Objects) -> None:
        self._env, self._client = env, client
        self._buckets, self._objects = buckets, objects
        self._files = Files(env, client, ROOT, lasts=True)
        # the name of a section -> documents, each with its cache
        self._of_buckets: dict[str, Documents[Upload]] = {}

    async def _section(self, bucket: Bucket, key: str) -> Section:
        return await self._buckets.sections.of_key(bucket.section, key)

    async def _documents(self, bucket: Bucket, key: str) -> Documents[Upload]:
        return self._documents_in(await self._section(bucket, key))

    def _documents_in(self, section: Section) -> Documents[Upload]:
        found = self._of_buckets.get(section.name)
        if found is None:
            if len(self._of_buckets) >= BUCKETS_KEPT:
                self._of_buckets.clear()
            folder = f"buckets/{section.name}/uploads"
            found = Documents(
                self._env,
                self._client,
                Upload,
                folder,
                "meta",
                kept_bytes=KEPT_BYTES,
                shard=section.shard,
            )
            self._of_buckets[section.name] = found
        return found

    async def begin(self, files: Files, bucket: Bucket, upload: Upload) -> str:
        """Begin an upload. Returns its id. Raises EACCES if the user may not write."""
        new = await self._objects.begin(
            files,
            bucket,
            upload.key,
            lasts=True,
            storage_class=upload.record.storage_class,
            umask=upload.umask,
        )
        await new.file.close()
        upload.directory, upload.file = new.directory, new.temporary.decode()
        id_ = self._env.random.token(ID_BYTES).hex()
        section = await self._section(bucket, upload.key)
        await self._buckets.sections.prepare(section)
        stored = msgspec.structs.replace(upload, key=upload.key.removeprefix(section.prefix))
        await self._documents_in(section).add(id_, stored)
        return id_

    async def find(self, bucket: Bucket, key: str, id_: str) -> Upload:
        """The upload with that key and id. Raises S3Error NoSuchUpload."""
        section = await self._section(bucket, key)
        upload = await self._documents_in(section).read(id_)
        if upload is None or section.prefix + upload.key != key:
            raise S3Error("NoSuchUpload", f"there is no upload {id_!r} of this key")
        return await self._at_this_site(upload, id_, key)

    async def _at_this_site(self, upload: Upload, id_: str, key: str) -> Upload:
        """The upload may have begun before a switch-over, where classes have other numbers."""
        number = await self._objects.classes_of(upload.directory).recorded(upload.record)
        record = msgspec.structs.replace(upload.record, storage_class=number)
        return msgspec.structs.replace(upload, id=id_, key=key, record=record)

    async def all(self, bucket: Bucket, prefix: bytes = b"") -> list[Upload]:
        """All uploads of a bucket, by key and then by their beginning.

        Those without the prefix may be left out, so that their shards are not needed.
        """
        volumes = await self._buckets.sections.volumes_in(bucket.section, prefix)
        uploads = [one for at in (bucket.section, *volumes) for one in await self.in_section(at)]
        return sorted(uploads, key=lambda u: (u.key.encode("utf-8", "replace"), u.begun_ns))

    async def in_section(self, section: Section) -> list[Upload]:
        uploads, documents = [], self._documents_in(section)
        async for name, upload in documents.each():
            documents.claim(name)
            uploads.append(await self._at_this_site(upload, name, section.prefix + upload.key))
        return uploads

    # -- parts

    async def restrict(self, bucket: Bucket, upload: Upload, umask: int) -> None:
        """Take permissions from the future object, before a part of a private file is copied.

        The upload's file becomes private. It gets its mode when it gets its name.
        """
        if not umask & ~upload.umask:
            return
        files = self._files.anew()
        if found := await files.child(upload.directory, upload.file.encode()):
            await files.change(SetAttributes(found.inode, ROOT, mode=PRIVATE))

        def restricted(known: Upload) -> Upload:
            return msgspec.structs.replace(known, umask=known.umask | umask)

        await (await self._documents(bucket, upload.key)).change(upload.id, restricted)

    async def put_part(
        self,
        bucket: Bucket,
        upload: Upload,
        number: int,
        data: AsyncIterator[Buffer],
        length_bytes: int,
        payload: Payload | None,
        sealer: Sealer | None = None,
    ) -> Part:
        """Store a part, and return when it is durable.

        It replaces an earlier part of that number.
        """
        if not 0 < number <= PARTS_MAX:
            raise S3Error("InvalidArgument", f"parts have numbers from 1 to {PARTS_MAX}")
        folder = await self._folder(bucket, upload)
        upload = await self._with_length(bucket, upload, length_bytes)
        is_first = await self._files.anew().touch(folder, b"claim-%05d" % number)
        salt = 0 if is_first else 1 + int.from_bytes(self._env.random.token(SALT_BYTES))
        fits = is_first and length_bytes <= upload.part_bytes
        has_place = fits and await self._is_claimed(folder)
        offset = (number - 1) * upload.part_bytes if has_place else 0
        seal = None if sealer is None else sealer.stream(number, salt)
        files, own = self._files.anew(), b""
        if has_place:
            found = await files.child(upload.directory, upload.file.encode())
            if found is None:
                raise _is_over()
            file = await self._client.open_file(found.inode, ROOT, write=True)
        else:
            own, file = await files.create(upload.directory, PRIVATE)
        try:
            if own and upload.record.storage_class is not None:
                await set_class(self._client, file.inode, upload.record.storage_class, ROOT)
            kinds = (upload.checksum,) if upload.checksum else ()
            digest, sums, size_bytes = await _write(file, offset, data, payload, kinds, seal)
            await files.finish(file)
            now_ns = self._env.clock.wall_ns()
            part = Part(number, size_bytes, digest.hex(), now_ns, offset, own.decode(), sums, salt)
            await self._note(folder, upload, part)
        except BaseException:
            await files.discard(upload.directory, own, file)
            raise
        return part

    async def _is_claimed(self, folder: int) -> bool:
        """Whether the part's place in the upload's file now belongs to this attempt alone."""
        files = self._files.anew()
        await files.commit()
        return await files.child(folder, COMPLETING) is None

    async def _with_length(self, bucket: Bucket, upload: Upload, length_bytes: int) -> Upload:
        """The upload with the length that all parts are expected to have."""
        if upload.part_bytes:
            return upload

        def guess(known: Upload) -> Upload:
            return msgspec.structs.replace(known, part_bytes=known.part_bytes or length_bytes)

        changed = await (await self._documents(bucket, upload.key)).change(upload.id, guess)
        if changed is None:
            raise _is_over()
        return await self._at_this_site(changed, upload.id, upload.key)

    async def _note(self, folder: int, upload: Upload, part: Part) -> None:
        """Store the details of a part. They replace those of an earlier one."""
        files = self._files.anew()
        temporary, file = await files.create(folder, 0o600)
        try:
            await file.close()
            await files.set_record(file.inode, msgspec.json.encode(part))
            old = await self._replace(files, folder, temporary, _name(part.number))
        except BaseException:
            await files.discard(folder, temporary, file)
            raise
        replaced = msgspec.json.decode(old, type=Part).file if old else ""
        if replaced:
            await files.unlink(upload.directory, replaced.encode())

    async def _replace(self, files: Files, folder: int, new: bytes, name: bytes) -> bytes:
        """Give the details of a part their name. Returns the replaced ones; b"" for none."""
        for _ in range(NAME_ATTEMPTS):
            before = await files.child(folder, name)
            old = b"" if before is None else await files.record(before.inode)
            expects, is_new = None if before is None else stamp_of(before), before is None
            with ignoring(errno.ESTALE, errno.EEXIST):
                await files.give_name(folder, new, folder, name, expects=expects, exclusive=is_new)
                return old
        raise S3Error("OperationAborted", "this part is sent again and again; try again")

    async def parts(self, bucket: Bucket, upload: Upload, after: int = 0) -> list[Part]:
        """The uploaded parts with higher numbers than `after`, in order."""
        folder, found = await self._folder(bucket, upload), list[Part]()
        async for entry in listed(self._client, folder, _name(after), xattr=RECORD):
            if entry.name.startswith(b"part-"):
                found.append(msgspec.json.decode(entry.xattr, type=Part))
                memory_budget.keep("parts", len(found) * PART_BYTES)
        return found

    async def _folder(self, bucket: Bucket, upload: Upload) -> int:
        section = await self._section(bucket, upload.key)
        return await self._buckets.sections.directory(section, "uploads", upload.id)

    # -- the end

    async def complete(
        self,
        files: Files,
        bucket: Bucket,
        upload: Upload,
        wanted: Completion,
        rules: Rules,
    ) -> Found:
        """Make the object from these parts, if they are as the client says. Raises S3Error.

        If another request is completing the upload, this one waits. Then the upload is over, or
        this request completes it.
        """
        for _ in range(ATTEMPTS):
            held = await self._hold(bucket, upload, rules)
            try:
                named = await self._complete(files, bucket, held, wanted, rules)
            except BaseException as error:
                await self._let_go(bucket, held)
                if isinstance(error, Failure) and is_errno(error, errno.ESTALE):
                    continue  # a part was just sent again, and is in another file now
                raise
            await self.purge(bucket, held)
            return named
        raise S3Error("OperationAborted", "parts are sent again and again; try again")

    async def _complete(
        self,
        files: Files,
        bucket: Bucket,
        upload: Upload,
        wanted: Completion,
        rules: Rules,
    ) -> Found:
        there = {part.number: part for part in await self.parts(bucket, upload)}
        numbers = [part.number for part in wanted.parts]
        if numbers != sorted(set(numbers)) or not numbers:
            raise S3Error("InvalidPartOrder", "parts must be in ascending order, each once")
        chosen = [_chosen(there, part) for part in wanted.parts]
        if any(part.size_bytes < PART_MIN_BYTES for part in chosen[:-1]):
            text = f"all parts but the last have {PART_MIN_BYTES} bytes at least"
            raise S3Error("EntityTooSmall", text)
        size_bytes = sum(part.size_bytes for part in chosen)
        if wanted.size_bytes not in (None, size_bytes):
            raise S3Error("InvalidRequest", f"the parts have {size_bytes} bytes together")
        record = self._record(upload, chosen, wanted.sums)
        if split(upload.key)[1]:  # a directory, whose record has the bytes
            data = self._of_parts(upload, chosen)
            return await self._objects.put(files, bucket, upload.key, data, lambda: record, rules)
        name = upload.file.encode()
        if not await self._is_whole(bucket, upload, chosen):
            name = await self._joined(files, bucket, upload, chosen, rules)
        found = await self._files.child(upload.directory, name)
        if found is None:
            raise _is_over()
        await self._objects.describe(files, found, record)
        await self._hold_on(bucket, upload)
        new = Found(upload.key, upload.directory, name, found, record)
        with ignoring(errno.ENOENT):
            return await self._objects.name(files, bucket, new, rules)
        raise _is_over()

    async def _hold(self, bucket: Bucket, upload: Upload, rules: Rules) -> Upload:
        """Take the upload for this request alone. Raises S3Error if it is over."""
        documents = await self._documents(bucket, upload.key)
        me = self._env.random.token(ID_BYTES).hex()

        def take(known: Upload) -> Upload:
            is_free = known.until_ns <= self._env.clock.wall_ns()
            return self._held_by(known, me) if is_free else known

        while (known := await documents.read(upload.id)) is not None:
            if known.until_ns <= self._env.clock.wall_ns():
                known = await documents.change(upload.id, take)
            if known is not None and known.holder == me:
                break
            await self._env.clock.sleep(WAIT_S)
            await rules.still()
        if known is None:
            raise _is_over()
        held = msgspec.structs.replace(known, id=upload.id, key=upload.key)
        if await self._is_named(held):
            await self.purge(bucket, held)
            raise _is_over()
        return held

    def _held_by(self, known: Upload, who: str, joined: str = "") -> Upload:
        until_ns = self._env.clock.wall_ns() + int(TERM_S * 1e9)
        joined = joined or known.joined
        return msgspec.structs.replace(known, holder=who, until_ns=until_ns, joined=joined)

    async def _is_named(self, upload: Upload) -> bool:
        """Whether the file has become the object."""
        name = (upload.joined or upload.file).encode()
        return await self._files.child(upload.directory, name) is None

    async def _hold_on(self, bucket: Bucket, held: Upload, joined: str = "") -> None:
        """Renew this request's hold on the upload. Raises S3Error if it has lost it."""
        documents = await self._documents(bucket, held.key)
        known, soon_ns = await documents.read(held.id), int(TERM_S / 2 * 1e9)

        def stay(known: Upload) -> Upload:
            is_ours = known.holder == held.holder
            return self._held_by(known, held.holder, joined) if is_ours else known

        if joined or (known and known.until_ns < self._env.clock.wall_ns() + soon_ns):
            known = await documents.change(held.id, stay)
        if known is None or known.holder != held.holder:
            raise _is_over()

    async def _let_go(self, bucket: Bucket, held: Upload) -> None:
        """Release the upload after a failure, so that it can be completed later.

        The new file is removed.
        """

        def leave(known: Upload) -> Upload:
            is_ours = known.holder == held.holder
            left = msgspec.structs.replace(known, holder="", until_ns=0, joined=joined)
            return left if is_ours else known

        with self._files.clearing_up():
            documents = await self._documents(bucket, held.key)
            known = await documents.read(held.id)
            if known is None or known.holder != held.holder:
                return
            joined = known.joined if await self._is_named(known) else ""
            await documents.change(held.id, leave)
            if known.joined and not joined:
                await self._files.unlink(known.directory, known.joined.encode())

    async def _is_whole(self, bucket: Bucket, upload: Upload, parts: list[Part]) -> bool:
        """Whether the upload's file consists of exactly these parts, and nobody can write to it any
        more."""
        folder, files = await self._folder(bucket, upload), self._files.anew()
        await files.touch(folder, COMPLETING)
        await files.commit()
        claimed = {int(entry.name[6:]) async for entry in files.listed(folder, b"claim-")}
        offset = 0
        for part in parts:
            if part.file or part.offset != offset:
                return False
            offset += part.size_bytes
        return claimed == {part.number for part in parts}

    def _record(self, upload: Upload, parts: list[Part], sums: dict[str, str]) -> Record:
        record = records.decode(upload.record.encode())
        record.upload = upload.id
        digest = hashlib.md5(b"".join(bytes.fromhex(p.etag) for p in parts), usedforsecurity=False)
        record.etag = f"{digest.hexdigest()}-{len(parts)}"
        if record.sealed is not None:
            runs = in_runs(Run(p.number, p.salt, p.size_bytes) for p in parts)
            record.sealed = msgspec.structs.replace(record.sealed, parts=runs)
        sizes = groupby(part.size_bytes for part in parts)
        record.parts = tuple((size, sum(1 for _ in same)) for size, same in sizes)
        record.composite = upload.composite
        kind = upload.checksum
        if kind and all(kind in part.sums for part in parts):
            each = [(part.sums[kind], part.size_bytes) for part in parts]
            if upload.composite:
                value = checksums.composite(kind, [value for value, _ in each])
            else:
                value = checksums.of_parts(kind, each)
            without_count = value.partition("-")[0]  # as MinIO's clients send it
            if sums.get(kind, value) not in (value, without_count):
                raise S3Error("BadDigest", f"the {kind} of the whole is {value}")
            record.sums = {kind: value}
            record.part_sums = tuple(part.sums[kind] for part in parts[:SUMS_MAX])
        return record

    async def _joined(
        self, files: Files, bucket: Bucket, upload: Upload, parts: list[Part], rules: Rules
    ) -> bytes:
        """Copy these parts into a new hidden file, one after the other. Returns its name."""
        own_name = split(upload.key)[0][-1]
        new = await self._objects.create(
            files,
            bucket,
            upload.directory,
            own_name,
            lasts=True,
            storage_class=upload.record.storage_class,
            umask=upload.umask,
        )
        name, target = new.temporary, new.file
        try:
            await self._hold_on(bucket, upload, name.decode())
            if upload.joined:  # another request may still try to name the old file
                await self._files.unlink(upload.directory, upload.joined.encode())
            at, looked_s = 0, self._env.clock.monotonic()
            async for piece in self._of_parts(upload, parts):
                await target.write(at, piece)
                at += len(piece)
                await rules.still()
                if self._env.clock.monotonic() > looked_s + TERM_S / 4:
                    await self._hold_on(bucket, upload)
                    looked_s = self._env.clock.monotonic()
            await files.finish(target)
        except BaseException:
            await files.discard(upload.directory, b"", target)
            raise
        return name

    async def _of_parts(self, upload: Upload, parts: list[Part]) -> AsyncIterator[Buffer]:
        claim_reading(sum(part.size_bytes for part in parts))
        for part in parts:
            async for piece in self._of_part(upload, part):
                yield piece

    async def _of_part(self, upload: Upload, part: Part) -> AsyncIterator[Buffer]:
        found = await self._files.child(upload.directory, (part.file or upload.file).encode())
        if found is None:
            raise os_failure(errno.ESTALE) if part.file else _is_over()
        try:
            file = await self._files.open(found.inode)
        except Failure as failure:
            if not is_errno(failure, errno.ENOENT):
                raise
            raise os_failure(errno.ESTALE) from None  # the file was just removed
        try:
            async for piece in pieces(file, part.offset, part.offset + part.size_bytes):
                yield piece
        finally:
            await file.close()

    async def abort(self, bucket: Bucket, upload: Upload) -> None:
        """Abort the upload, even if another request is completing it."""
        me = self._env.random.token(ID_BYTES).hex()
        documents = await self._documents(bucket, upload.key)
        ended = await documents.change(upload.id, lambda u: self._held_by(u, me))
        if ended is not None:
            await self.purge(bucket, msgspec.structs.replace(ended, id=upload.id, key=upload.key))

    async def purge(self, bucket: Bucket, upload: Upload) -> None:
        """Remove what is left of an upload: its parts, and its file unless that has become the
        object."""
        parts = await self.parts(bucket, upload)
        for name in (upload.file, upload.joined, *(part.file for part in parts)):
            if name:
                await self._files.unlink(upload.directory, name.encode())
        await (await self._documents(bucket, upload.key)).remove_all(upload.id)
        await directories.tidy(self._files.anew(), bucket.directory, split(upload.key)[0])


async def _write(
    file: OpenFile,
    offset: int,
    data: AsyncIterator[Buffer],
    payload: Payload | None,
    kinds: tuple[str, ...],
    seal: Stream | None,
) -> tuple[bytes, dict[str, str], int]:
    """Write a part.

    Returns its MD5, checksums and size. `kinds` are the checksums for a copied part.
    """
    copied, at = checksums.Sums(kinds), offset
    async for piece in data:
        if payload is None:
            copied.update(piece)
        await file.write(at, piece if seal is None else seal(piece))
        at += len(piece)
    if payload is None:
        return copied.md5, copied.encoded(), at - offset
    return payload.md5, payload.sums, at - offset


def _is_over() -> S3Error:
    return S3Error("NoSuchUpload", "the upload was completed or aborted meanwhile")


def _name(number: int) -> bytes:
    return b"part-%05d" % number


def _chosen(there: dict[int, Part], wanted: Wanted) -> Part:
    part = there.get(wanted.number)
    if part is None or part.etag != wanted.etag.strip('"'):
        text = f"part {wanted.number} was not uploaded, or has another ETag"
        raise S3Error("InvalidPart", text)
    if any(part.sums.get(kind, value) != value for kind, value in wanted.sums.items()):
        raise S3Error("InvalidPart", f"part {wanted.number} has another checksum")
    return part
