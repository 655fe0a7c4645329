"""One request as its handler sees it, and the table's entry that leads to the handler."""

import errno
import logging
import os
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import quote

import msgspec

from dfs.client import origin
from dfs.daemon import memory_budget
from dfs.errors import Failure
from dfs.files.user_files import Files, is_errno
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.common.encrypted_folders import is_plain_in_encrypted
from dfs.gateway.common.mirror import promotions_of
from dfs.gateway.common.rates import Pace
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.web import authentication
from dfs.gateway.web.conditions import Conditions
from dfs.gateway.web.errors import WebError, invalid, not_found
from dfs.gateway.web.parts import Parts
from dfs.messages.common import Credentials
from dfs.messages.operations import Keep
from dfs.net.http.connection import FIRST_BYTES, Request, Response
from dfs.remote.crypt import marks
from dfs.rules.namespace.shard_inodes import shard_of

access_log = logging.getLogger("dfs.web.access")


API = "/api/v1"
JSON_MAX_BYTES = 4 << 20
DECODED = 4  # how many times its length a body takes, with its copies and checked values
ID_DIGITS = 19
WHO_MAX = 200  # characters that name the principal and the shares in the access log
OPERATION_MAX = 2000  # characters up to which files are added to the log's line


@dataclass(frozen=True, slots=True)
class Route:
    """One entry of the table of calls. OpenAPI is made from these.

    `path` has `{name}` for one segment, and `{name*}` for the rest. The handler returns a
    `Response`, or a value of the type `answer`, which is sent as JSON with `status`. `body` is the
    type of the request's JSON, or `bytes`. `query` has the type of each parameter; all are
    optional. A route that `is_open` needs no login. One without a `summary` is a page, and no part
    of the REST interface.
    """

    method: str
    path: str
    handler: Callable[[Call], Awaitable[Any]]
    summary: str = ""
    answer: Any = None
    body: Any = None
    query: Mapping[str, Any] = field(default_factory=dict)
    status: int = 200
    is_open: bool = False
    needs_body: bool = True  # False: the JSON may be left out
    is_guarded: bool = True  # False: the handler checks the rights itself while its answer streams


@dataclass(slots=True)
class Call:
    """One request. `segments` are the parts of its path that the route names, decoded."""

    parts: Parts
    request: Request
    segments: dict[str, str]
    known: Principal | None  # None only for a route that is open
    began_ns: int = field(init=False)  # before anything was read for the answer
    held: list[tuple[int, str]] = field(default_factory=list)  # uid and token of submitted locks
    used_shares: dict[str, Right] = field(default_factory=dict)  # by id
    pace: Pace = field(default_factory=Pace)

    def __post_init__(self) -> None:
        self.began_ns = self.parts.env.clock.wall_ns()

    @property
    def principal(self) -> Principal:
        assert self.known is not None, "the route needs a login"
        return self.known

    def promotions_at(self, inode: int) -> int:
        """Return what ETags depend on, beside the file. Each shard is promoted by itself."""
        return promotions_of(self.parts.client, inode)

    def conditions_at(self, inode: int) -> Conditions:
        """Return the request's conditions for that file, or for one in that folder."""
        return Conditions.of(self.request.headers, self.promotions_at(inode))

    @property
    def finder(self) -> Finder:
        return self.parts.finder(self.principal)

    async def node(self, id: str | None = None) -> Node:
        """Return the file with that id; by default the one of the segment `file_id`."""
        inode = number_of(self.segments["file_id"] if id is None else id)
        try:
            return self.noted(await (self._addressed if id is None else self.finder.by_id)(inode))
        except Failure:
            if shard_of(inode) in self.parts.client.shards:
                raise
        raise not_found()  # its shard may have been removed

    def noted(self, node: Node) -> Node:
        """Add a file, and the shares that reach it, to the access log's line. Returns the file."""
        self.note(str(node.inode), node.name)
        self.rely_on(node)
        for right in node.rights:
            if right.share_id and right.share_id not in self.request.who:
                self.request.who = f"{self.request.who},share:{right.share_id}"[:WHO_MAX]
        return node

    def rely_on(self, node: Node) -> None:
        """Let long work of this request end with the shares that reach a file."""
        self.used_shares |= {right.share_id: right for right in node.rights if right.share_id}

    async def is_still_allowed(self) -> bool:
        """Whether the request would be admitted again, with the rights that it has used."""
        if self.known is not None:
            now = await authentication.principal_of(self.parts, self.request)
            if now is None or not now.account.has_rights_of(self.known.account):
                return False
        for right in list(self.used_shares.values()):
            if not await self.parts.share_rights.is_in_force(right):
                return False
        return True

    def note(self, id: str, name: bytes) -> None:
        """Add a file to the access log's line."""
        if len(line := self.request.operation) >= OPERATION_MAX:
            return
        file = f"{quote(id, safe='')}:{quote(name, safe='')}"
        if f" {file} " not in f" {line} ":
            self.request.operation = f"{line} {file}"

    def record(self, action: str, node: Node | None = None, detail: str = "") -> None:
        """Have the audit trail record something that is no change of a file."""
        origin.note(action, node.inode if node else 0, b"", detail)

    def begin_line(self, operation: str) -> None:
        """Begin another line for the access log. The request's own line is left as it is."""
        self.request = replace(
            self.request, who=str(self.principal.account.uid), operation=operation
        )

    def log_line(self, outcome: str) -> None:
        """Write the line that `begin_line` has begun."""
        about = self.parts.env.name, self.request.who, self.request.operation, outcome
        access_log.info("%s: %s %s %s", *about)

    async def _addressed(self, inode: int) -> Node:
        """Raises 410 with the new id if another file has taken the name."""
        try:
            return await self.finder.by_id(inode)
        except Failure as failure:
            new = await self.finder.successor(inode) if is_errno(failure, errno.ENOENT) else None
            if new is None:
                raise
        text, help = "Another file has taken its name.", "Use the id in `file_id`."
        raise WebError(410, "replaced", text, help, file_id=str(new.inode))

    async def require_free(self, folder: Node, name: bytes, *, comes_or_goes: bool = False) -> None:
        """Raise 423 if a lock of WebDAV forbids changing that name.

        Raise 409 if it is a new plain name in an encrypted folder (E6).
        """
        if comes_or_goes and await is_plain_in_encrypted(self.parts.client, folder, name):
            text = "The folder is end-to-end encrypted, and takes no unencrypted files."
            help = "Unlock it with `dfs crypt` on your computer, and add them there."
            raise WebError(409, marks.REFUSAL, text, help)
        locks = self.parts.locks
        await locks.require_free(folder.ancestry, name, self.held, comes_or_goes=comes_or_goes)

    async def require_removable(self, node: Node) -> None:
        """Raise 423 if a lock forbids removing or renaming a file, or a folder and all in it."""
        place, tree = (node.ancestry[:-1], node.name), node.inode if node.is_folder else 0
        await self.parts.locks.require_free(*place, self.held, comes_or_goes=True, tree=tree)

    def files(self, caller: Credentials) -> Files:
        """Return the cluster's files on behalf of that user, for this request."""
        return Files(self.parts.env, self.parts.client, caller, keep=Keep.ALONE)

    async def json[T](self, kind: type[T]) -> T:
        """Return the request's body, checked against its type."""
        try:
            return msgspec.json.decode(await self.data(JSON_MAX_BYTES), type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise invalid(f"The body is not as expected: {error}.") from None

    async def data(self, most_bytes: int) -> bytes:
        """Return the whole body of a small request."""
        body, found = self.request.body, bytearray()
        is_too_long = (body.length_bytes or 0) > most_bytes
        if not is_too_long:
            memory_budget.keep("whole", DECODED * (body.length_bytes or 0))
        while not is_too_long and len(piece := await body.read(FIRST_BYTES)):
            memory_budget.keep("whole", DECODED * (len(found) + len(piece)))
            found += piece
            is_too_long = len(found) > most_bytes
        if is_too_long:
            raise WebError(413, "too_large", "The body is too long.", f"Send {most_bytes} bytes.")
        return bytes(found)

    def number(self, name: str, default: int, most: int) -> int:
        """Return a parameter of the query that counts something, and is `most` at most."""
        text = self.request.query.get(name)
        if text is None:
            return default
        if not (text.isascii() and text.isdecimal() and len(text) <= ID_DIGITS):
            raise invalid(f"The parameter {name} is no number.")
        return min(int(text), most)


def number_of(id: str) -> int:
    """Return the inode of an id. Raises 404 for what is no id."""
    if not (id.isascii() and id.isdecimal() and len(id) <= ID_DIGITS):
        raise not_found()
    return int(id)


def bytes_of(text: str) -> bytes:
    """Return the bytes of a name or a path from a request."""
    return os.fsencode(text)


def json_response(value: object, status: int = 200, **headers: str) -> Response:
    """Return an answer with the value as JSON."""
    return Response(
        status, {"Content-Type": "application/json", **headers}, msgspec.json.encode(value)
    )
