"""The calls for an encrypted folder. Above them the client sees only plain names and bytes (E3).

No plain name, byte or sum is sent. A sum is computed here, from a download. A name that does not
decrypt is given as `names.FOREIGN` and the cluster's name, which no local file can have (E4).
"""

import hashlib
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from dfs.errors import Failure
from dfs.remote.crypt import contents
from dfs.remote.crypt.contents import HEADER_BYTES, Decryptor
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import NAME_MAX_BYTES, UNDECRYPTABLE
from dfs.remote.drive.api import Api, nonsense
from dfs.remote.drive.names import FOREIGN
from dfs.remote.drive.outcomes import LONG_NAME
from dfs.remote.drive.seams import Env, Transport
from dfs.remote.drive.state import State
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import (
    DATA_MAX_BYTES,
    Change,
    Entry,
    Fetched,
    File,
    Node,
    Result,
)


def plain_name(key: Key, stored: bytes) -> bytes:
    return key.names.decrypt(stored) or FOREIGN + stored


def stored_name(key: Key, name: bytes) -> bytes:
    return name.removeprefix(FOREIGN) if name.startswith(FOREIGN) else key.names.encrypt(name)


def _plain_node[N: (Node, Node | None)](node: N) -> N:
    if node is None or node.kind != "file":
        return node
    return replace(node, size_bytes=contents.plain_size(node.size_bytes))


class EncryptedApi(Api):
    """`stored` makes the calls as they are. `sealed` has the sums of uploads' ciphertext, by id."""

    decrypts = True

    def __init__(self, transport: Transport, state: State, env: Env, key: Key) -> None:
        super().__init__(transport, state, env.random)
        self._env, self._key = env, key
        self.stored = Api(transport, state, env.random)  # never for a call with a stamp
        self.sealed: dict[str, bytes] = {}

    def stored_file(self, file: File) -> File:
        return replace(file, name=stored_name(self._key, file.name))

    def _plain_entry(self, entry: Entry) -> Entry:
        return replace(entry, name=plain_name(self._key, entry.name), node=_plain_node(entry.node))

    # -- names

    async def changes(self, cursor: str) -> messages.Changes:
        found = await super().changes(cursor)
        return replace(found, entries=list(map(self._plain_entry, found.entries)))

    async def list_folders(self, folders: list[tuple[int, bytes]]) -> list[messages.Listing]:
        key = self._key
        found = await super().list_folders(
            [(id, after and stored_name(key, after)) for id, after in folders]
        )
        for page in found:
            page.entries = [(plain_name(key, name), _plain_node(n)) for name, n in page.entries]
        return found

    async def earlier_ids(self, files: list[tuple[int, bytes]]) -> list[list[int]]:
        return await super().earlier_ids([(id, stored_name(self._key, n)) for id, n in files])

    async def pin(self, files: list[File]) -> list[int]:
        return await super().pin(list(map(self.stored_file, files)))

    async def open(self, file: File, *, for_others: bool) -> None:
        await super().open(self.stored_file(file), for_others=for_others)

    async def holders(self, identities: list[int]) -> list[Entry | None]:
        return [one and self._plain_entry(one) for one in await super().holders(identities)]

    # -- reading

    async def fetch(self, files: list[File], *, with_data: bool) -> list[Fetched]:
        found = await super().fetch(list(map(self.stored_file, files)), with_data=True)
        return [self._decrypted(one, with_data=with_data) for one in found]

    def _decrypted(self, stored: Fetched, *, with_data: bool) -> Fetched:
        if stored.node is None:
            return stored
        if hashlib.sha256(stored.data).digest() != stored.sum:
            raise nonsense("a download has another SHA-256")
        with suppress(Failure):
            data = self._key.contents.decrypt(stored.data)
            return Fetched(
                _plain_node(stored.node), hashlib.sha256(data).digest(), data * with_data
            )
        return Fetched(error=UNDECRYPTABLE)

    async def ranges(self, route: str, file: File, ranges: list[messages.Range]) -> list[bytes]:
        assert route == "read", "encrypted files have no deltas"
        wanted = [(0, HEADER_BYTES), *(contents.stored_range(*one) for one in ranges)]
        header, *found = await super().ranges(route, self.stored_file(file), wanted)
        decrypt = partial(self._key.contents.decrypt_range, header)
        return [decrypt(blocks, *one) for blocks, one in zip(found, ranges, strict=True)]

    async def outline(self, file: File) -> messages.Outlined:
        """It has only the sum, for which all of the file is read."""
        found, decryptor = hashlib.sha256(), Decryptor(self._key.contents)
        stored, offset = self.stored_file(file), 0

        def take(data: bytes) -> None:
            found.update(decryptor.add(data, is_last=len(data) < DATA_MAX_BYTES))

        while True:
            (data,) = await super().ranges("read", stored, [(offset, DATA_MAX_BYTES)])
            await self._env.run_blocking(partial(take, data))
            if len(data) < DATA_MAX_BYTES:
                return messages.Outlined(found.digest())
            offset += len(data)

    # -- changing

    async def batch(self, changes: list[Change]) -> list[Result]:
        sent = [self._encrypted(one) for one in changes if _fits(one)]
        results = iter(await super().batch(sent) if sent else ())
        found = [next(results) if _fits(one) else Result(error=LONG_NAME) for one in changes]
        return [replace(one, node=_plain_node(one.node)) for one in found]

    def _encrypted(self, change: Change) -> Change:
        change = replace(change, name=stored_name(self._key, change.name))
        if isinstance(change, messages.Move):
            change.new_name = stored_name(self._key, change.new_name)
        if isinstance(change, messages.Save):
            change.data = self._key.contents.encrypt(change.data, self._env.random.token)
            change.sum = self.sealed.get(change.upload) or hashlib.sha256(change.data).digest()
            change.copy_of = b""  # it would say which files are equal
            change.revives = change.revives and self.stored_file(change.revives)
        return change

    async def begin_upload(self, wanted: messages.BeginUpload) -> messages.Upload:
        stored = messages.BeginUpload(
            top=wanted.top,
            folder=wanted.folder,
            size_bytes=contents.stored_size(wanted.size_bytes),
            base=wanted.base and self.stored_file(wanted.base),
            revives=wanted.revives and self.stored_file(wanted.revives),
        )
        return await super().begin_upload(stored)


def _fits(change: Change) -> bool:
    name = change.new_name if isinstance(change, messages.Move) else change.name
    return len(name) <= NAME_MAX_BYTES
