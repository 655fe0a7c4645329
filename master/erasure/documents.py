"""Finds and cleans the gateways' records that name or quote what an erasure takes (X5).

A master imports no gateway. `dfs.files.records.catalogue` says which file or person a record is
about. This module adds the rules for those that own files, or quote names in other ways.
`tests/erasure/test_every_way.py` has the real gateways write them.

A record with an identity follows its file, and its other fields may be out of date. So it stays if
that file is not taken, and exists or can be restored. If nothing is left of it, the recorded
path counts. About files of other shards only these can decide.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec
from msgspec import Struct

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.files.encrypted import RECORD
from dfs.files.records.catalogue import BACKUPS, EDITS, KINDS, SHARES
from dfs.files.records.schema import Kind, raw
from dfs.files.records.upkeep import Record, Records, is_named_after, naming_damage
from dfs.files.user_files import Files, listed
from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.erasure import Asked, Person, Reference
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import decode_contents
from dfs.rules.namespace.tables import CONTENTS
from dfs.runtime import Env
from master.erasure.copies import restorable_identities
from master.erasure.elsewhere import OtherShards
from master.erasure.names import History, Name, every_value
from master.erasure.selection import Selection
from master.state import trash
from master.state.erasure.records import Spot
from master.state.identities import records as identities
from master.state.snapshots import past
from master.state.volumes import shards

BUCKETS_TOP, HOMES_TOP, STAGING = b"s3", b"home", b".webdav-saves"
QUOTING = tuple(kind.folder for kind in KINDS if kind.quotes_files)
NAMED_BY_UID = tuple(kind.folder for kind in KINDS if kind.is_named_by_uid)
WITH_UID = tuple(kind.folder for kind in KINDS if kind.uid_fields and not kind.quotes_files)


class _About(Struct):
    """The fields of notices, comments, accounts, locks and backups that the rules need."""

    inode: int = 0
    identity: int = 0
    folder: int = 0
    name: str = ""
    text: str = ""
    id: str = ""
    uid: int = -1
    by: str = ""
    comment: str = ""
    home: str = ""
    staging: int = 0


class _Wish(Struct):
    name: bytes = b""


class _WebUpload(Struct):
    folder: int
    hidden: bytes
    inode: int
    wish: _Wish


class _OfBucket(Struct):
    """A bucket, an event, a multipart upload, or one of its parts."""

    bucket: str = ""
    key: str = ""
    directory: int = 0
    file: str = ""
    joined: str = ""


class _Reservation(Struct):
    own_name: bytes
    keys: tuple[str, ...]


@dataclass(slots=True)
class Cleanup:
    """What to do with the gateways' records. `spots` are files that have to be erased as well."""

    spots: dict[Spot, None] = field(default_factory=dict)
    changes: list[Callable[[], Awaitable[object]]] = field(default_factory=list)


def _as[T](kind: type[T], value: object) -> T:
    return msgspec.convert(value, kind)


class Folders:
    """The folders of documents, through a session of the leader."""

    def __init__(self, env: Env, client: Client, history: History) -> None:
        self.client, self.history = client, history
        self.records = Records(client, is_strict=True)
        self.files = Files(env, client, ROOT, lasts=True).as_s3()

    def of(self, folder: str, leaf: str = "") -> Documents[Any]:
        return self.records.documents(folder, leaf)

    async def each[T](
        self, kind: type[T], folder: str, leaf: str = ""
    ) -> AsyncIterator[tuple[str, T]]:
        """Yield a folder's documents. Raises Failure for one that cannot be read."""
        documents = self.of(folder, leaf)
        for name in await documents.names():
            with naming_damage(folder, name):
                if (value := await documents.read(name)) is not None:
                    yield name, _as(kind, value)

    def ever_at(self, *names: bytes) -> list[int]:
        """Return the directories that a path below the gateways' folder has led to."""
        return self.history.directories_at((HIDDEN, *names))

    async def ever_in(self, directories: list[int]) -> list[Name]:
        return [name for one in directories async for name in self.history.names_in(one)]

    async def buckets(self) -> dict[bytes, list[int]]:
        """Return the directories that each bucket has had, the present one first."""
        history, found = self.history, defaultdict[bytes, list[int]](list)
        async for name, bucket in self.each(_OfBucket, "buckets", "settings"):
            found[name.encode()].append(bucket.directory)
        for folder in await self.ever_in(self.ever_at(b"buckets")):
            found[folder.name] += history.directories_at((BUCKETS_TOP, folder.name))
            for settings in history.names_at(folder.inode, b"settings"):
                async for _, value in every_value(history.tables, CONTENTS, settings.inode):
                    with suppress(msgspec.DecodeError):
                        old = msgspec.json.decode(decode_contents(value)[0], type=_OfBucket)
                        found[folder.name].append(old.directory)
        return found

    async def superseded_tops(self, selection: Selection, person: Person | None) -> list[Name]:
        """Return the names below which all that has no name any more leaves the snapshots."""
        history = self.history
        folders = (*QUOTING, *WITH_UID) if person else QUOTING
        spots = [(top, folder.encode()) for top in self.ever_at() for folder in folders]
        spots += ((one.inode, b"uploads") for one in await self.ever_in(self.ever_at(b"buckets")))
        homes = [one.inode for one in await self.ever_in(history.directories_at((HOMES_TOP,)))]
        async for _, account in self.each(_About, "people"):
            homes += history.directories_at(filter(None, raw(account.home).split(b"/")))
        if shards.own(history.tables):  # a home may be a volume, and no account is here
            homes += (root.inode for root in await self.ever_in([ROOT_INODE]))
        spots += ((home, STAGING) for home in dict.fromkeys(homes) if home != ROOT_INODE)
        tops = [name for spot in spots for name in history.names_at(*spot)]
        beside = await self.ever_in(list(dict(selection.spots.keys())))
        tops += (name for name in beside if name.name.startswith(HIDDEN + b"-"))  # of uploads
        for folder in (*NAMED_BY_UID, "numbers") if person else ():
            names = await self.ever_in(self.ever_at(folder.encode()))
            tops += (
                one for one in names if person and is_named_after(person.uid, one.name.decode())
            )
        return tops


class Finder:
    """Finds the records about one selection, and about a person. It changes nothing."""

    def __init__(
        self,
        folders: Folders,
        selection: Selection,
        identities: set[int],
        person: Person | None,
        others: OtherShards,
    ) -> None:
        self._others = others
        self._folders, self._tables = folders, folders.history.tables
        self._selection, self._identities, self._person = selection, identities, person
        self._names = {name.name for name in (*selection.names, *selection.earlier)}
        self._names.update(name for _, name in selection.spots)
        self._names.discard(b"")
        self._ended = {kind: dict[str, Record]() for kind in KINDS}
        self._restorable = set[int]()
        self._comments = set[str]()
        self._cleanup = Cleanup()

    async def find(self) -> Cleanup:
        """The changes are in an order that may be interrupted: what leads to others goes last."""
        self._restorable = await restorable_identities(self._folders.history)
        await self._find_declared()
        leading = SHARES, BACKUPS
        self._remove_ended(kind for kind in KINDS if kind not in leading)
        await self._find_number()
        await self._find_edit_logs()
        await self._find_of_buckets()
        await self._find_uploads()
        await self._find_backups()
        await self._find_locks_and_jobs()
        await self._find_reservations()
        last = await self._find_comments()
        await self._find_notices()
        self._remove_ended(leading)
        self._cleanup.changes += last
        return self._cleanup

    async def _find_declared(self) -> None:
        records = self._folders.records
        for kind, ended in self._ended.items():
            if self._person is not None:
                async for record in records.of_person(self._person.uid, kind):
                    ended[record.name] = record
            if kind.is_erased_with_file:
                async for record in records.each(kind):
                    if any(self._is_taken(*file) for file in record.files):
                        ended[record.name] = record

    def _remove_ended(self, kinds: Iterable[Kind]) -> None:
        ended = (record for kind in kinds for record in self._ended[kind].values())
        self._cleanup.changes += (partial(self._folders.records.remove, one) for one in ended)

    def _remove(self, folder: str, name: str, leaf: str = "") -> None:
        documents = self._folders.of(folder, leaf)
        remove = documents.remove_all if leaf else documents.remove
        self._cleanup.changes.append(partial(remove, name))

    def _filter(self, folder: str, name: str, change: Callable[[Any], object]) -> None:
        self._cleanup.changes.append(partial(self._folders.of(folder).change, name, change))

    def ends_share(self, id: str) -> bool:
        return id in self._ended[SHARES]

    def is_erased(self, one: Reference) -> bool:
        """Answer a reference of shard 0 to this shard."""
        if one.asked == Asked.NAME:
            return self._is_erased_name(one.name, one.inode)
        return self._is_taken(one.inode, one.identity, one.folder, one.name)

    def _is_named(self, inode: int) -> bool:
        return self._others.have(inode) or past.is_named(self._tables, inode)

    def _is_erased_name(self, name: bytes, inode: int = 0) -> bool:
        """Whether an erased file has had that name, unless `inode` still has one."""
        if name in self._names and not self._is_named(inode):
            return True
        may_be_elsewhere = not inode or self._others.have(inode)
        return may_be_elsewhere and self._others.erase(Reference(Asked.NAME, inode, name=name))

    def _is_taken(self, inode: int, identity: int, folder: int, name: bytes) -> bool:
        if self._others.have(identity or inode or folder):
            return self._others.erase(Reference(Asked.FILE, inode, identity, folder, name))
        selection = self._selection
        holder = identities.holder_of(self._tables, identity)
        file = holder or inode
        if file in selection.taken:
            return True
        if past.is_named(self._tables, file):
            return False
        if holder and trash.leads_to(self._tables, holder):  # it was deleted at another path
            return False
        if identity in self._identities or inode in selection.taken:
            return True
        return identity not in self._restorable and selection.covers(folder, name)

    def _is_person(self, *uids: int | None) -> bool:
        return self._person is not None and self._person.uid in uids

    # -- a person

    async def _find_number(self) -> None:
        if (person := self._person) is None:
            return
        number, anonymous = str(person.uid), f"uid-{person.uid}"
        if await self._folders.of("numbers").read(number) not in (None, anonymous):
            self._filter("numbers", number, lambda _: anonymous)  # no newcomer may get the uid

    # -- texts and uploads

    async def _find_edit_logs(self) -> None:
        """Logs without a head have ended, and nothing says of which file they were."""
        logs, spared = await self._folders.of("edit-logs").names(), set[str]()
        async for name, head in self._folders.each(dict[str, Any], EDITS.folder):
            if name not in self._ended[EDITS]:
                spared.add(head.get("id", ""))
        for log in logs:
            if log not in spared:
                self._remove("edit-logs", log, leaf="1")

    async def _find_uploads(self) -> None:
        async for name, upload in self._folders.each(_WebUpload, "web-uploads", "meta"):
            if self._selection.covers(upload.folder, upload.wish.name):
                self._add_spot(upload.folder, upload.hidden)
                self._remove("web-uploads", name, leaf="meta")
        async for name, done in self._folders.each(dict[str, Any], "web-uploaded"):
            if self._mentions(done.get("file")):
                self._remove("web-uploaded", name)

    async def _find_backups(self) -> None:
        history, staged = self._folders.history, self._others.staged
        async for name, backup in self._folders.each(_About, BACKUPS.folder):
            if name in self._ended[BACKUPS]:
                staged[backup.staging, int(name) if name.isdecimal() else 0] = None
        for staging, inode in staged:
            async for one in history.names_in(staging):
                if one.is_present and one.inode == inode:
                    self._add_spot(*one.spot)

    def _add_spot(self, directory: int, name: bytes) -> None:
        if name and directory not in self._selection.taken:
            self._cleanup.spots[directory, name] = None

    async def _find_locks_and_jobs(self) -> None:
        async for name, locks in self._folders.each(list[_About], "locks"):
            if locks and all(self._is_person(one.uid) for one in locks):
                self._remove("locks", name)
        for uid in await self._folders.of("jobs").names():
            async for name, job in self._folders.each(dict[str, Any], f"jobs/{uid}"):
                if self._mentions(job) or (self._person and is_named_after(self._person.uid, uid)):
                    self._remove(f"jobs/{uid}", name)

    def _mentions(self, value: object) -> bool:
        """Whether a stored answer has an erased name. Losing one about a namesake does no harm."""
        if isinstance(value, dict):
            names = [one for field, one in value.items() if field.endswith("name")]
            if "actions" in value or "reason" in value:  # in the summary of a rewind
                names += f"{value.get('path')}/{value.get('to') or ''}".split("/")
            is_named = any(isinstance(one, str) and self._is_erased_name(raw(one)) for one in names)
            return is_named or self._mentions(list(value.values()))
        return isinstance(value, list) and any(map(self._mentions, value))

    # -- S3

    async def _find_of_buckets(self) -> None:
        folders, selection = self._folders, self._selection
        prefixes, tops = list[tuple[str, list[bytes]]](), dict[str, int]()
        for name, directories in (await folders.buckets()).items():
            # The name may have passed to another directory, whose versions are not these.
            own = list(filter(self._is_named, directories[:1])) or directories
            tops[name.decode()] = own[0] if own else 0
            if any(self._is_taken(directory, 0, 0, b"") for directory in own):
                self._add_path(b"buckets", name)
                prefixes.append((name.decode(), []))
            for rest in (rest for above, rest in selection.ancestors if above in own):
                self._add_path(b"buckets", name, b"versions", *rest)
                await self._find_multipart(name.decode(), rest)
                prefixes.append((name.decode(), rest))
        async for id, event in folders.each(_OfBucket, "events"):
            own_rests = (rest for name, rest in prefixes if name == event.bucket)
            about = Reference(Asked.OBJECT, folder=tops.get(event.bucket, 0), name=raw(event.key))
            if any(_is_below(event.key, rest) for rest in own_rests) or self._others.erase(about):
                self._remove("events", id)

    def _add_path(self, *names: bytes) -> None:
        for directory in self._folders.ever_at(*names[:-1]):
            self._add_spot(directory, names[-1])

    async def _find_multipart(self, bucket: str, rest: list[bytes]) -> None:
        folders, folder = self._folders, f"buckets/{bucket}/uploads"
        async for id, upload in folders.each(_OfBucket, folder, "meta"):
            if _is_below(upload.key, rest):
                parts = [one async for one in self._parts(folder, id)]
                for name in (upload.file, upload.joined, *parts):
                    self._add_spot(upload.directory, name.encode())
                self._remove(folder, id, leaf="meta")

    async def _parts(self, folder: str, id: str) -> AsyncIterator[str]:
        """Yield the names of the files that single parts of an upload have."""
        files, names = self._folders.files, (HIDDEN, *f"{folder}/{id}".encode().split(b"/"))
        if (directory := await files.descend(ROOT_INODE, names)) is not None:
            async for entry in listed(files.client, directory, xattr=RECORD):
                with suppress(msgspec.DecodeError):
                    yield msgspec.json.decode(entry.xattr or b"{}", type=_OfBucket).file

    # -- shares, comments and notices

    async def _find_reservations(self) -> None:
        folders = self._folders
        living = set(await folders.of(SHARES.folder).names()).difference(self._ended[SHARES])
        is_stale = partial(self._is_stale, living)
        async for uid, reserved in folders.each(list[_Reservation], "shared-names"):
            if any(map(is_stale, reserved)):
                self._filter("shared-names", uid, partial(_without, _Reservation, is_stale))

    def _is_stale(self, living: set[str], reservation: _Reservation) -> bool:
        for kind, _, id in (one.partition("-") for one in reservation.keys):
            folder = int(id) if kind == "folder" and id.isdecimal() else 0
            if self._is_taken(folder, 0, 0, b""):
                return True
            if id in living or past.is_named(self._tables, folder):
                return False
            if self._others.have(folder):
                return self._is_erased_name(reservation.own_name, folder)
        has_ended = any(
            one.removeprefix("share-") in self._ended[SHARES] for one in reservation.keys
        )
        return has_ended or self._is_erased_name(reservation.own_name)

    async def _find_comments(self) -> list[Callable[[], Awaitable[object]]]:
        folders, last = self._folders, list[Callable[[], Awaitable[object]]]()
        if self._person is None:
            return last
        others = partial(_without, _About, lambda comment: self._is_person(comment.uid))
        async for id, thread in folders.each(list[_About], "comments"):
            if own := [one.id for one in thread if self._is_person(one.uid)]:
                self._comments.update(own)
                last.append(partial(folders.of("comments").change, id, others))
        return last

    async def _find_notices(self) -> None:
        def cleaned(inbox: dict[str, Any]) -> dict[str, Any]:
            return inbox | {"notices": _without(_About, self._quotes, inbox.get("notices", []))}

        async for uid, inbox in self._folders.each(dict[str, Any], "notices"):
            if inbox.get("notices") and cleaned(inbox) != inbox:
                self._filter("notices", uid, cleaned)

    def _quotes(self, notice: _About) -> bool:
        """The notice of an upload is about its folder, and has the file's name as its text."""
        is_by_person = self._person is not None and notice.by in self._person.names
        text = raw(notice.text)[: NAME_MAX_BYTES + 1]
        return (
            self._is_taken(notice.inode, notice.identity, notice.folder, raw(notice.name))
            or (notice.inode, text) in self._selection.spots
            or (self._others.have(notice.inode) and self._is_taken(0, 0, notice.inode, text))
            or self._is_erased_name(raw(notice.name), notice.inode)
            or notice.comment in self._comments
            or is_by_person
        )


def _without[T](kind: type[T], goes: Callable[[T], bool], items: list[object]) -> list[object]:
    return [item for item in items if not goes(_as(kind, item))]


def _is_below(object_key: str, names: list[bytes]) -> bool:
    return raw(object_key).split(b"/")[: len(names)] == names
