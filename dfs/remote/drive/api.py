"""The client's calls to the gateway (`dfs.remote.sync_protocol.messages`), and their stamps (D7).

All raise `Failure`. Its `detail` is the API's error code, or "" if the gateway has not answered.
`Code.ERRNO` concerns only what was asked for, so callers may go on without it. The loss of the top
has another code. Calls with a stamp must not overlap.
"""

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Any

import msgspec
from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring
from dfs.remote.drive.nodes import REMOTE, Remote
from dfs.remote.drive.seams import Random, StreamingTransport, Transport
from dfs.remote.drive.state import MADE, State
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import Stamp

STAMP, REPAIRS = "stamp", "repairs"
TOP_GONE = "top_gone"  # the API's code: the synced folder is removed, or its share has ended
_NOT_SYNCED = {"link": "it is a symbolic link", "special": "it is no ordinary file"}
ENCRYPTED = (
    "it is an encrypted folder: `dfs drive add FOLDER crypt://NAME` syncs it elsewhere, "
    "and `dfs drive exclude` ends this report"
)
AWAY = "its servers do not answer just now; syncing continues when they do"
NOW_ENCRYPTED = (
    "the cluster's folder is encrypted, so no plain file is sent to it: "
    "`dfs drive remove` this folder, `dfs crypt unlock` that one, and add it again"
)


class _Needed(msgspec.Struct):
    chunk_size: int
    chunks_needed: list[int]


def remote_of(node: messages.Node, problem: str = "") -> Remote:
    """Return a node for the remote tree."""
    problem = problem or _NOT_SYNCED.get(node.kind, "")
    problem = problem or (ENCRYPTED if node.is_encrypted else "")
    problem = problem or (AWAY if node.is_away else "")
    problem = problem or ("" if node.is_readable else "you may not read it")
    facts = node.id, node.version, node.size_bytes, node.mtime_ns, node.permissions
    return Remote(
        node.id if node.kind == "folder" else 0,
        *facts,
        problem,
        node.has_usual_acl,
        node.is_of_team,
    )


def nonsense(what: object) -> Failure:
    """Return the error for an answer that no gateway gives."""
    return Failure(Code.BAD_MESSAGE, f"the gateway's answer makes no sense ({what})")


class Api:
    """The calls for one synced folder."""

    decrypts = False

    def __init__(self, transport: Transport, state: State, random: Random) -> None:
        self._transport, self._state = transport, state
        self._gap = 2**31 | int.from_bytes(random.token(4), "big")
        self._away = {key: None for key, one in state.remote.folders.items() if one.problem == AWAY}

    def _note_away(self, nodes: Iterable[messages.Node | None]) -> None:
        for node in nodes:
            if node is not None and node.is_away:
                self._away[node.id] = None
            elif node is not None and self._away:
                self._away.pop(node.id, None)

    @property
    def top(self) -> int:
        return self._state.remote.top

    async def changes(self, cursor: str) -> messages.Changes:
        known = self._state.setting(REPAIRS, int, -1)
        fields = cursor, None if known < 0 else known, list(self._away)
        found = await self._stamped("changes", messages.GetChanges, messages.Changes, *fields)
        if found.is_encrypted and not self.decrypts:
            raise Failure(Code.CONFIG, NOW_ENCRYPTED)
        self._note_away(entry.node for entry in found.entries)
        if found.made:
            self._note_made(found.made)
        if known < 0:
            self._state.set_setting(REPAIRS, found.repairs)
        return found

    def _note_made(self, ids: Iterable[int]) -> None:
        """Keep those of earlier batches too, until their folders are paired or gone (D4)."""
        state = self._state
        present = (id for id in state.setting(MADE, list[int], []) if id in state.remote.folders)
        unpaired = {id for id in present if id not in state.paired[REMOTE]}
        state.set_setting(MADE, sorted(unpaired.union(ids)))

    async def wait(self, cursor: str) -> messages.Waited:
        return await self._call("wait", messages.Wait(self.top, cursor), messages.Waited)

    @property
    def can_watch(self) -> bool:
        return isinstance(self._transport, StreamingTransport)

    async def watch(self, cursor: str) -> AsyncGenerator[messages.Waited]:
        """Yield at least one answer. Raises ERRNO if the top is gone."""
        assert isinstance(self._transport, StreamingTransport)
        body, has_answered = msgspec.msgpack.encode(messages.Wait(self.top, cursor)), False
        async with aclosing(self._transport.lines("/sync/watch", body)) as lines:
            async for line in lines:
                waited, has_answered = _decoded(msgspec.json.decode, line, messages.Waited), True
                if waited.error:
                    raise Failure(Code.UNAVAILABLE, "the wait has ended", detail=waited.error)
                yield waited
        if not has_answered:
            raise nonsense("an empty stream")

    async def list_folders(self, folders: list[tuple[int, bytes]]) -> list[messages.Listing]:
        found = await self._call("list", messages.List(self.top, folders), list[messages.Listing])
        self._note_away(node for page in found for _, node in page.entries)
        return _counted(found, 1, len(folders))

    async def earlier_ids(self, files: list[tuple[int, bytes]]) -> list[list[int]]:
        with ignoring(Code.ERRNO):  # the gateway cannot tell
            found = await self._call(
                "versions", messages.GetVersions(self.top, files), list[list[int]]
            )
            return _counted(found, len(files), len(files))
        return [[] for _ in files]

    async def pin(self, files: list[messages.File]) -> list[int]:
        found = await self._call("pin", messages.Pin(self.top, files), list[int])
        return _counted(found, len(files), len(files))

    async def open(self, file: messages.File, *, for_others: bool) -> None:
        with ignoring(Code.ERRNO):  # a refusal: it stays private
            await self._call("open", messages.Open(self.top, file, for_others), type(None))

    async def holders(self, identities: list[int]) -> list[messages.Entry | None]:
        asked = messages.GetHolders(self.top, identities)
        found = await self._call("holders", asked, list[messages.Entry | None])
        return _counted(found, len(identities), len(identities))

    async def confirm(self, ids: list[int]) -> None:
        with ignoring(Code.ERRNO):  # a refusal: other devices ask their user
            for some in _in_requests(ids):
                await self._call("confirm", some, type(None))

    async def confirmed(self, ids: list[int]) -> list[int]:
        found = list[int]()
        with ignoring(Code.ERRNO):  # refused to a token for one folder, or for reading
            for some in _in_requests(ids):
                found += await self._call("confirmed", some, list[int])
        return found

    async def erased(self, ids: list[int]) -> messages.Erased | None:
        """Returns None if the gateway cannot tell."""
        with ignoring(Code.ERRNO):  # a gateway of 0.20.0 lacks this call
            requests = _in_requests(ids) or [messages.Removals([])]
            answers = [await self._call("erased", some, messages.Erased) for some in requests]
            return messages.Erased([id for one in answers for id in one.ids], answers[0].mark)
        return None

    async def fetch(self, files: list[messages.File], *, with_data: bool) -> list[messages.Fetched]:
        found = await self._stamped(
            "fetch", messages.Fetch, list[messages.Fetched], files, with_data
        )
        return _counted(found, 1, len(files))

    async def batch(self, changes: list[messages.Change]) -> list[messages.Result]:
        found = await self._stamped("batch", messages.Batch, list[messages.Result], changes)
        return _counted(found, len(changes), len(changes))

    async def ranges(
        self, route: str, file: messages.File, ranges: list[messages.Range]
    ) -> list[bytes]:
        """`route` is "read" or "segments"."""
        found = await self._call(route, messages.Ranges(self.top, file, ranges), list[bytes])
        return _counted(found, len(ranges), len(ranges))

    async def outline(self, file: messages.File) -> messages.Outlined:
        return await self._until_outlined("outline", messages.Ranges(self.top, file))

    # -- uploads

    async def begin_upload(self, wanted: messages.BeginUpload) -> messages.Upload:
        return await self._call("uploads", wanted, messages.Upload)

    async def resume_upload(self, id: str) -> messages.Upload:
        found = await self._transport.send("GET", _upload(id), b"")
        needed = _decoded(msgspec.json.decode, found, _Needed)
        return messages.Upload(id, needed.chunk_size, needed.chunks_needed)

    async def put_piece(self, id: str, index: int, data: bytes) -> None:
        await self._transport.send("PUT", f"{_upload(id)}/{index}", data)

    async def put_delta(self, piece: messages.Piece) -> None:
        await self._call("uploads/piece", piece, type(None))

    async def seal(self, id: str) -> bytes:
        """Return the sum of what has arrived."""
        return (await self._until_outlined("uploads/seal", messages.Seal(id))).sum

    async def give_up(self, id: str) -> None:
        await self._transport.send("DELETE", _upload(id), b"")

    async def _until_outlined(self, route: str, request: object) -> messages.Outlined:
        while not (found := await self._call(route, request, messages.Outlined)).sum:
            pass
        return found

    async def _stamped[T](self, route: str, request: Any, answer: type[T], *fields: object) -> T:
        """The commit also makes durable what the caller has noted about its request (D4)."""
        last = self._state.setting(STAMP, Stamp, Stamp("", 0, 0))
        stamp = replace(last, number=last.number + 1 + self._gap)
        if (
            self._gap
        ):  # or retries would bring an old copy of the database up to the cluster's number
            gaps = (*last.gaps, (last.number, stamp.number))[: messages.GAPS_MAX]
            stamp, self._gap = replace(stamp, gaps=gaps), 0
        self._state.set_setting(STAMP, stamp)
        await self._state.commit()
        found = await self._call(route, request(self.top, stamp, *fields), answer)
        self._state.set_setting(STAMP, replace(stamp, seen=stamp.number, gaps=()))
        return found

    async def _call[T](self, route: str, request: object, answer: type[T]) -> T:
        body = msgspec.msgpack.encode(request)
        try:
            data = await self._transport.send("POST", f"/sync/{route}", body)
        except Failure as failure:
            if failure.detail == TOP_GONE:
                raise Failure(Code.CONFIG, failure.message, detail=TOP_GONE) from None
            raise
        return _decoded(msgspec.msgpack.decode, data, answer)


def _in_requests(ids: list[int]) -> list[messages.Removals]:
    most = messages.REMOVALS_MAX
    return [messages.Removals(ids[start : start + most]) for start in range(0, len(ids), most)]


def _upload(id: str) -> str:
    if not id.replace("-", "").isalnum() or not id.isascii():
        raise nonsense("the id of an upload")
    return f"/files/upload/{id}"


def _decoded[T](decode: Any, data: bytes, kind: type[T]) -> T:
    try:
        found: T = decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise nonsense(error) from None
    return found


def _counted[T](found: list[T], least: int, most: int) -> list[T]:
    if not least <= len(found) <= most:
        raise nonsense(f"{len(found)} results for {most} requests")
    return found
