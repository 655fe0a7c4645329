"""The backend that talks to a web gateway, as the account of a token.

Each change is durable when it is answered. A gateway follows no symbolic link, so `..` is resolved
here, by the text of the path.
"""

import errno
import os
import posixpath
from base64 import b64decode
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote, unquote_to_bytes

from dfs.errors import Code, Failure, os_failure, quoted
from dfs.layout import NAME_MAX_BYTES
from dfs.library.backend import Feed, FileVersion, Handle, OpenFlags, Tally, must_be_regular
from dfs.library.records import Change, Entry, Matches, Snapshot, Stat, Version
from dfs.library.trees import Strict, find_or_none, walk
from dfs.library.web_handles import PRIVACY, RangeReader, Upload, content_route, etag_of
from dfs.remote.rest import RestClient
from dfs.rules.namespace.paths import base_name, join
from dfs.rules.search_query import SearchQuery, nanoseconds_of

TRASH_MAX = 5000  # the most that a gateway lists
EPOCH = datetime.fromtimestamp(0, UTC)
_KINDS = {"file": "file", "folder": "directory", "link": "symlink"}


@asynccontextmanager
async def open_web(url: str, token: str, timeout_s: float | None) -> AsyncIterator[WebBackend]:
    """Connect to a gateway, and check the token."""
    rest = RestClient(url, token, timeout_s)
    try:
        try:
            cluster = await rest.call("GET", "/posix")
        except Failure as failure:
            if failure.detail != "not_found":
                raise
            text = f"{rest.url} lacks the library's calls: check the URL, or upgrade the gateway"
            raise Failure(Code.CONFIG, text, errno=errno.ENOTSUP) from None
        yield WebBackend(rest, cluster["born_ns"])
    finally:
        rest.close()


def unsupported(what: str) -> Failure:
    """Return the failure for what no gateway offers."""
    text = f"{what} needs a client.toml with the cluster's key; a gateway does not offer it"
    return Failure(Code.ERRNO, text, errno=errno.ENOTSUP)


class WebBackend:
    """A gateway as a `backend.Backend`. `born_ns` identifies its cluster."""

    def __init__(self, rest: RestClient, born_ns: int) -> None:
        self.rest, self.born_ns = rest, born_ns

    def durably(self) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def _posix(
        self, method: str, call: str, path: bytes, body: bytes | None = None, **query: str | bytes
    ) -> Any:
        about = quoted(path + b" to " + os.fsencode(query["to"]) if "to" in query else path)
        query["path"] = _normal(path)
        return await self.rest.call(method, f"/posix/{call}", query, body, about=about)

    async def stat(self, path: bytes, *, follow: bool = True) -> Stat:
        found = _stat_of(await self._posix("GET", "stat", path))
        if path.endswith(b"/") and not found.is_directory:
            raise os_failure(errno.ENOTDIR, quoted(path))
        return found

    async def entries(self, directory: Stat, path: bytes) -> AsyncIterator[tuple[bytes, Stat]]:
        after, has_more = b"", True
        while has_more:
            page = await self._posix("GET", "list", path, after=after)
            for entry in page["entries"]:
                after = unquote_to_bytes(entry["name"])
                if after in (b"", b".", b"..") or b"/" in after:
                    raise Failure(Code.BAD_MESSAGE, f"{self.rest.url} lists an impossible name")
                yield after, _stat_of(entry)
            has_more = page["has_more"]

    async def read_link(self, link: Stat, path: bytes) -> bytes:
        return unquote_to_bytes((await self._posix("GET", "stat", path))["target"])

    async def reader(self, path: bytes) -> RangeReader:
        """Open a file for reading."""
        found = await self.stat(path)
        must_be_regular(found.mode, path)
        return RangeReader(self.rest, path, found)

    async def open(self, path: bytes, flags: OpenFlags) -> Handle:
        if not flags.writes:
            return await self.reader(path)
        old = await self._writable(path, exclusive=flags.exclusive)
        if old is None and not flags.creates:
            raise os_failure(errno.ENOENT, quoted(path))
        conditions = {} if flags.truncates else {"If-None-Match": "*"}
        upload = Upload(self.rest, _normal(path), conditions, is_atomic=False)
        try:
            if old is not None and not flags.truncates:
                await upload.load(RangeReader(self.rest, path, old))
            elif flags.exclusive:
                await upload.sync()  # so that only one of several callers gets the name
        except BaseException:
            await upload.discard()
            raise
        return upload

    async def replace(
        self, path: bytes, *, exclusive: bool = False, replaces: FileVersion | None = None
    ) -> Upload:
        await self._writable(path, exclusive=exclusive)
        conditions = {"If-None-Match": "*"} if exclusive else {}
        if replaces is not None:
            conditions = {"If-Match": etag_of(replaces)}
        return Upload(self.rest, _normal(path), conditions, is_atomic=True)

    async def _writable(self, path: bytes, *, exclusive: bool) -> Stat | None:
        """Return the present file. Raises now what an upload would raise later."""
        old = await find_or_none(self, path)
        if old is not None and exclusive:
            raise os_failure(errno.EEXIST, quoted(path))
        if old is not None:
            must_be_regular(old.mode, path)
        elif path.endswith(b"/"):
            raise os_failure(errno.EISDIR, quoted(path))
        await self._posix("GET", "writable", path)
        return old

    async def mkdir(self, path: bytes, mode: int | None = None) -> None:
        if mode not in (None, 0o700):
            raise unsupported("setting permissions")
        await self.mkdir_without(path, 0o077 if mode else 0)

    async def mkdir_without(self, path: bytes, closed_bits: int) -> None:
        await self._posix("POST", "mkdir", _named(path), private=PRIVACY[closed_bits])
        await self.must_lack(path, closed_bits)

    async def must_lack(self, path: bytes, closed_bits: int) -> None:
        """Take back what a gateway of 0.20.0 has just created with these permissions."""
        if closed_bits and (made := await self.stat(path)).mode & closed_bits:
            await self._posix("POST", "rmdir" if made.is_directory else "unlink", path)
            text = f"{quoted(path)} is private, and this gateway cannot keep it so: upgrade it"
            raise Failure(Code.ERRNO, text, errno=errno.EOPNOTSUPP)

    async def rename(self, source: bytes, target: bytes, *, replace: bool) -> None:
        if source.endswith(b"/") or target.endswith(b"/"):
            await self.stat(source.rstrip(b"/") + b"/")
        to, on_conflict = _normal(_named(target)), "replace" if replace else "fail"
        await self._posix("POST", "rename", _named(source), to=to, on_conflict=on_conflict)

    async def move_by_copy(self, source: bytes, target: bytes, *, replace: bool) -> None:
        on_conflict = "replace" if replace else "fail"
        await self._posix(
            "POST", "rename", source, to=_normal(target), on_conflict=on_conflict, by="copy"
        )

    async def remove(self, path: bytes, tally: Tally, *, recursive: bool, missing_ok: bool) -> None:
        found = await find_or_none(self, _named(path))
        if found is None and missing_ok:
            return
        if found is not None and found.is_directory and recursive:
            await self.rest.call("DELETE", content_route(_normal(path)), about=quoted(path))
        else:
            await self._posix("POST", "unlink", path)
        tally.succeed()

    async def rmdir(self, path: bytes) -> None:
        await self._posix("POST", "rmdir", _named(path))

    async def copy(self, source: bytes, target: bytes) -> None:
        await self._posix("POST", "copy", source, to=_normal(_named(target)))

    async def list_xattrs(self, path: bytes) -> Sequence[bytes]:
        return [
            unquote_to_bytes(one) for one in (await self._posix("GET", "xattrs", path))["names"]
        ]

    async def get_xattr(self, path: bytes, name: bytes) -> bytes:
        return b64decode((await self._posix("GET", "xattr", path, name=name))["value"])

    async def set_xattr(self, path: bytes, name: bytes, value: bytes | None) -> None:
        await self._posix("DELETE" if value is None else "PUT", "xattr", path, value, name=name)

    async def trash(self, path: bytes, *, recursive: bool) -> list[Version]:
        query = {"under": (await self.stat(path)).inode, "limit": TRASH_MAX}
        answer = await self.rest.call("GET", "/trash", query, about=quoted(path))
        if not answer["complete"] and recursive:
            text = f"{quoted(path)} has lost more than a gateway lists: name a directory below it"
            raise Failure(Code.ERRNO, text, errno=errno.E2BIG)
        found = map(version_of, answer["kept"])
        here = os.fsdecode(_normal(path))
        return [one for one in found if recursive or posixpath.dirname(one.path) == here]

    async def _kept(self, path: bytes) -> list[Any]:
        return list((await self._posix("GET", "versions", _named(path)))["versions"])

    async def versions(self, path: bytes) -> list[Version]:
        return [version_of(one)._replace(path=os.fsdecode(path)) for one in await self._kept(path)]

    async def restore(self, path: bytes, id: int | str | None) -> None:
        await self.restore_to(path, id, None, replace=id is not None)

    async def restore_to(
        self, path: bytes, id: int | str | None, directory: bytes | None, *, replace: bool
    ) -> None:
        """Bring back a version, or the newest in the trash; to its old directory or another."""
        found = await self._kept(path)
        if id is None:
            found = [one for one in found if one["how"] != "snapshot"]
        else:
            found = [one for one in found if version_of(one).id == id]
        if not found:
            what = " in the trash" if id is None else f": version {id}"
            raise os_failure(errno.ENOENT, quoted(path) + what)
        body = {"on_conflict": "replace" if replace and found[0]["kind"] == "file" else "fail"}
        if directory is not None:
            body["to"] = str((await self.stat(directory)).inode)
        route = f"/kept/{quote(found[0]['kept_id'])}/restore"
        await self.rest.call("POST", route, None, body, about=quoted(path))

    async def snapshots(self) -> list[Snapshot]:
        raise unsupported("listing snapshots")

    async def create_snapshot(self, name: bytes) -> Snapshot:
        raise unsupported("taking a snapshot")

    async def remove_snapshot(self, name: bytes) -> None:
        raise unsupported("removing a snapshot")

    async def search(
        self, path: bytes, query: SearchQuery, limit: int, cursor: str | None
    ) -> Matches:
        parameters: dict[str, str | bytes | int | list[bytes] | None] = {
            "path": _normal(path),
            "q": query.words,
            "tag": [one.text() for one in query.tags],
            "meta": [one.text() for one in query.metadata],
            "min_size": query.min_bytes,
            "max_size": query.max_bytes,
            "since": _time_text(query.since_ns),
            "before": _time_text(query.before_ns),
            "owner": query.owner,
            "kind": query.kind,
            "limit": limit,
            "cursor": cursor,
        }
        given = {name: value for name, value in parameters.items() if value is not None}
        page = await self.rest.call("GET", "/posix/find", given, about=quoted(path))
        paths = map(unquote_to_bytes, page["paths"])
        entries = [
            Entry(os.fsdecode(base_name(at)), os.fsdecode(at), _stat_of(entry))
            for at, entry in zip(paths, page["entries"], strict=True)
        ]
        return Matches(entries, page["next_cursor"], page["complete"])

    def feed(self, path: bytes, cursor: str | None) -> Feed:
        return WebFeed(self, _normal(path), cursor or "")


class WebFeed:
    """The gateway's changes below a directory, with their paths."""

    def __init__(self, backend: WebBackend, top: bytes, cursor: str) -> None:
        self._backend, self._top, self.cursor = backend, top, cursor

    async def more(self, *, waits: bool = False) -> list[Change]:
        backend, about = self._backend, quoted(self._top)
        under, cursor = (await backend.stat(self._top)).inode, self.cursor
        names, has_more = dict[tuple[int, bytes], int](), True
        while has_more:
            query: dict[str, str | int] = {"under": under, "cursor": cursor}
            query["wait"], waits = int(waits), False
            page = await backend.rest.call("GET", "/sync/delta", query, about=about)
            for one in page["changes"]:
                name = b64decode(one.get("name_bytes", "")) or one["file_name"].encode()
                names[int(one["parent_folder_id"]), name] = int(one["file_id"])
            cursor, has_more = page["next_cursor"], page["has_more"]
        found = await (self._described(names) if self.cursor else self._everything())
        self.cursor = cursor
        return found

    async def _everything(self) -> list[Change]:
        return [
            Change(os.fsdecode(one.path), one.parent, one.attributes.inode, one.attributes)
            async for one in walk(self._backend, self._top, _UnlessGone())
        ]

    async def _described(self, names: dict[tuple[int, bytes], int]) -> list[Change]:
        found, directories = list[Change](), dict[int, bytes | None]()
        for (parent, name), inode in names.items():
            if parent not in directories:
                directories[parent] = await self._path_of(parent)
            if (directory := directories[parent]) is not None:
                path = join(directory, name)
                now = await find_or_none(self._backend, path)
                found.append(Change(os.fsdecode(path), parent, now.inode if now else inode, now))
        return sorted(found, key=lambda one: one.stat is not None)

    async def _path_of(self, directory: int) -> bytes | None:
        """None if the directory has gone meanwhile, which the next changes report."""
        try:
            return str(
                (await self._backend.rest.call("GET", f"/files/{directory}"))["path"]
            ).encode()
        except Failure as failure:
            if failure.errno not in (errno.ENOENT, errno.ESTALE):
                raise
            return None


class _UnlessGone(Strict):
    """Passes over directories that are removed meanwhile, or closed to the user."""

    def fail(self, error: Failure) -> None:
        if error.code is not Code.ERRNO or error.errno not in (errno.ENOENT, errno.EACCES):
            raise error


def _normal(path: bytes) -> bytes:
    if any(len(name) > NAME_MAX_BYTES for name in path.split(b"/")):
        raise os_failure(errno.ENAMETOOLONG, quoted(path))
    return posixpath.normpath(b"/" + path.lstrip(b"/"))


def _named(path: bytes) -> bytes:
    """Return a path that ends with a name. Raises EINVAL for the root, `.` and `..`."""
    if base_name(path) in (b"", b".", b".."):
        raise os_failure(errno.EINVAL, quoted(path) or "/")
    return path


def _stat_of(entry: Any) -> Stat:
    return Stat(*(entry[field] for field in Stat._fields))._replace(inode=int(entry["inode"]))


def _nanoseconds(text: str) -> int:
    return nanoseconds_of(datetime.fromisoformat(text))


def _time_text(time_ns: int | None) -> str | None:
    if time_ns is None:
        return None
    return (EPOCH + timedelta(microseconds=time_ns // 1000)).isoformat()


def version_of(kept: Any) -> Version:
    number = kept["kept_id"].split("-")[1]
    return Version(
        path=kept["path"],
        id=f"@{number[1:]}" if number.startswith("s") else int(number),
        how=kept["how"],
        kind=_KINDS.get(kept["kind"], "unknown"),
        size_bytes=kept["size"],
        mtime_ns=_nanoseconds(kept["modified_at"]),
        lost_ns=_nanoseconds(kept["when"]),
        ends_ns=kept["kept_until"] and _nanoseconds(kept["kept_until"]),
        by=kept["by"],
    )
