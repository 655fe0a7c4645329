"""The queue of the audit trail. A change and its record are one step, so each has exactly one.

A record has the paths of that moment, from the index of names. Changes below hidden names are left
out: the gateways' documents, their temporary files, and the trail's own files. A file that gets its
name from a hidden one is *saved*. The leader moves records into files (`master.history.audit`).

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:

    "audit"          an `AuditStatus` without `last`, `lost`, `problem` and `lines`
    "audit c"        # the last record's number, # records that found the queue full
    "audit q", #     a line of `dfs.files.audit.records`
    "audit r"        the ids of the last `RecordEvents`, 8 bytes each

A damaged record turns the trail off. It must not stop the masters.
"""

import struct
from collections.abc import Callable
from itertools import islice
from typing import Any

from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring
from dfs.files.audit.records import Record, encode, path_text
from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.audit import (
    DEVICE_MARK,
    EVENTS_MAX,
    LINK_MARK,
    NOBODY,
    QUEUE_MAX,
    REWIND_MARK,
    AuditMoved,
    AuditSettings,
    AuditStatus,
    RecordEvents,
)
from dfs.messages.common import Credentials, Done
from dfs.net.rpc import codec
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import FORMAT, NUMBER_END, key, key_number
from dfs.rules.namespace.tables import DENTRIES, Tables
from master.state.chunks.file_chunks import commits_write
from master.state.commands import RestoreName
from master.state.files import copy_moves, name_index
from master.state.old_levels import IDENTITY, OFFICE, ONE_QUOTA_RECORD, REWIND, SPEED
from master.state.packs import storage_classes
from master.state.quotas import quota_use
from master.state.transaction import Transaction
from master.state.volumes import credentials
from master.tables import SETTINGS

TOO_EARLY = "the audit trail needs dfs 0.9.0 on all masters and chunkservers; see `dfs status`"
STATE, COUNTS, QUEUE, REQUESTS = b"audit", b"audit c", b"audit q", b"audit r"
REQUESTS_KEPT, ID_BYTES = 128, 8
NAMES_TRIED, TEXT_MAX = 8, 1000
_COUNTS, _MARK = struct.Struct(">B2Q"), bytes([FORMAT])
_OFF = AuditStatus(AuditSettings())

Place = tuple[str, bool]  # a path, and whether it is in a folder that is audited
What = tuple[str, Place | None, Place | None, str]  # action, path, new path, detail


def stored(tables: Tables) -> AuditStatus:
    """Return the record "audit"."""
    if (value := tables.get(SETTINGS, STATE)) is not None and value[:1] == _MARK:
        with ignoring(Code.BAD_MESSAGE):
            return codec.decode_as(AuditStatus, value[1:])
    return _OFF


def _counts(tables: Tables, moved: int) -> tuple[int, int]:
    value = tables.get(SETTINGS, COUNTS) or b""
    last, lost = _COUNTS.unpack(value)[1:] if len(value) == _COUNTS.size else (0, 0)
    return max(last, moved) % 2**62, lost % 2**62


def status_of(tables: Tables) -> AuditStatus:
    state = stored(tables)
    last, lost = _counts(tables, state.moved)
    return replace(state, last=last, lost=lost)


def lines_after(tables: Tables, number: int, most: int, most_bytes: int) -> list[bytes]:
    """Return waiting records, in order."""
    found, start = list[bytes](), QUEUE + key(max(0, min(number + 1, NUMBER_END)))
    for _, value in islice(tables.scan(SETTINGS, start, QUEUE + b"\xff" * 9), most):
        found.append(value[1:])
        if (most_bytes := most_bytes - len(value)) < 0:
            break
    return found


class Recorder:
    """Adds records during one command, while the trail is on. `close` ends that."""

    def __init__(self, transaction: Transaction, state: AuditStatus, via: str) -> None:
        self._tables, self._now_ns, self._via = transaction.tables, transaction.now_ns, via
        self._folders, self._full_at = state.settings.folders, state.moved + QUEUE_MAX
        self._counts = self._last, self._lost = _counts(self._tables, state.moved)
        self._transaction = transaction
        self._has_links = transaction.level >= IDENTITY
        self._known: dict[int, Place] = {}  # the places of folders, until one is renamed

    @classmethod
    def of(cls, transaction: Transaction, session: int = 0, via: str = "") -> Recorder | None:
        state = stored(transaction.tables)
        if not state.settings.is_on:
            return None
        client = transaction.find_session(session) if session else None
        via = client.client if client else via
        if credential := credentials.of_session(transaction.tables, session):
            via = f"credential {credential.name}: {via}"  # the rest is the client's own word
        return cls(transaction, state, via)

    def close(self) -> None:
        if (self._last, self._lost) != self._counts:
            self._tables.put(SETTINGS, COUNTS, _COUNTS.pack(FORMAT, self._last, self._lost))

    def add(self, what: What, caller: Credentials) -> None:
        """Record something, unless all its paths are outside of the audited folders."""
        action, path, to, detail = what
        if (path or to) and not ((path and path[1]) or (to and to[1])):
            return
        uid, address = caller.origin or (caller.uid if caller.actor is None else caller.actor, "")
        as_uid = None if caller.uid in (0, uid) else caller.uid
        paths = (_shortened(one[0]) if one else "" for one in (path, to))
        if self._lost:
            self.note_gap()
        address, link = address[:TEXT_MAX], ""
        device = rewind = ""
        if self._transaction.level >= REWIND:
            address, _, device = address.partition(DEVICE_MARK)
            address, rewind, _ = address.partition(REWIND_MARK)
        if self._has_links:
            address, _, link = address.partition(LINK_MARK)
        fields = uid, action, *paths, detail[:TEXT_MAX], address, self._via, as_uid, link
        self._queue(*fields, device=device, is_rewind=bool(rewind))

    def note_gap(self) -> None:
        if self._lost and self._last < self._full_at:
            lost, self._lost = self._lost, 0
            self._queue(NOBODY, "gap", "", "", f"{lost} records are missing: the queue was full")

    def _queue(self, *fields: Any, **named: Any) -> None:
        if self._last >= self._full_at:
            self._lost += 1
            return
        self._last += 1
        line = encode(Record(self._last, self._now_ns, *fields, **named))
        self._tables.put(SETTINGS, QUEUE + key(self._last), _MARK + line)

    # -- paths

    def place(self, inode: int, name: bytes = b"") -> Place | None:
        """Return the place of an inode, or of a name in it; None if it is hidden or has none."""
        if inode in self._known:
            above: Place | None = self._known[inode]
        elif above := self._find(inode, is_folder=bool(name)):
            self._known |= {inode: above} if name else {}
        if above is None or name.startswith(HIDDEN):
            return None
        return (f"{above[0].rstrip('/')}/{path_text(name)}", above[1]) if name else above

    def _find(self, inode: int, *, is_folder: bool) -> Place | None:
        names, is_audited = list[bytes](), not self._folders
        while inode != ROOT_INODE and inode not in self._known:
            is_audited |= inode in self._folders
            found = name_index.names_of(
                self._tables, inode, 1 if names or is_folder else NAMES_TRIED
            )
            shown = [one for one in found if not one[1].startswith(HIDDEN)]
            if len(found) == NAMES_TRIED or len(names) > PATH_MAX_BYTES:  # it may be any place
                places = (self.place(*one) for one in shown[: not names])
                return next(filter(None, places), (f"inode {inode}",))[0], True
            if len(shown) > 1:  # hard links: the one that the trail is about
                places = (self.place(*one) for one in shown)
                return max(filter(None, places), key=lambda place: place[1], default=None)
            if not shown:
                return None
            inode = shown[0][0]
            names.append(shown[0][1])
        above = self._known.get(inode, ("/", ROOT_INODE in self._folders))
        path = "/".join((above[0].rstrip("/"), *map(path_text, reversed(names)))) or "/"
        return path, is_audited or above[1]

    # -- operations

    def describe(self, operation: Any) -> What | None:
        """Return the record for an operation that is about to be carried out, if it gets one."""
        kind = type(operation)
        if kind in _OF_NAME:
            action, detail = _OF_NAME[kind](operation)
            place = self.place(operation.parent, operation.name) if operation.name else None
            if kind is ops.RemoveDirectory:
                place = self._leaving(operation.parent, operation.name)
            if kind is ops.Create and self._has(operation.parent, operation.name):
                return None
            if (
                place
                and kind in (ops.Unlink, ops.RemoveDirectory)
                and (copy := self._copy(operation))
            ):
                return action, place, copy, "moved by a copy"
            return place and (action, place, None, detail)
        if kind is ops.ReplaceChunk and commits_write(self._transaction, operation):
            kind = ops.CommitWrite
        if kind is ops.SetQuota and self._completes_quota(operation):
            return None
        if kind in _OF_INODE:
            action, detail = _OF_INODE[kind](operation)
            if kind is ops.SetClass:
                detail = self._class_name(operation.storage_class) or detail
            place = self.place(operation.target if kind is ops.CloneChunks else operation.inode)
            return (action, place, None, detail) if place and action else None
        if kind is ops.MakeLink:
            old = self.place(operation.inode)
            return self._arrival("link", old, operation.parent, operation.name)
        if kind is ops.Rename:
            old, new = self._leaving(operation.parent, operation.name), operation.new_name
            swaps = operation.flags & ops.RenameFlags.EXCHANGE
            return self._arrival("exchange" if swaps else "rename", old, operation.new_parent, new)
        return None

    def _completes_quota(self, new: ops.SetQuota) -> bool:
        """A new quota is set twice: before its tree is counted, and afterwards."""
        if self._transaction.level < ONE_QUOTA_RECORD or new.state != ops.QuotaState.IN_FORCE:
            return False
        old = quota_use.find(self._tables, new.inode) if 0 < new.inode < NUMBER_END else None
        if old is None or old.state != ops.QuotaState.SETTING:
            return False
        return (old.files_max, old.bytes_max) == (new.files_max, new.bytes_max)

    def _copy(self, removal: ops.Unlink | ops.RemoveDirectory) -> Place | None:
        """Return the new place, if a removal ends a move between volumes or keys."""
        if self._transaction.level < SPEED or not self._has(removal.parent, removal.name):
            return None
        uid = removal.caller.uid if removal.caller.actor is None else removal.caller.actor
        at = copy_moves.destination_of(self._transaction, key(removal.parent) + removal.name, uid)
        return None if at is None else self.place(key_number(at), at[8:])

    def _class_name(self, number: int) -> str:
        with ignoring(Code.DISK):
            found = storage_classes.find(self._tables, number)
            if found is not None and self._transaction.level >= SPEED:
                return found.name
        return ""

    def _leaving(self, parent: int, name: bytes) -> Place | None:
        """Like `place`. The name of an audited folder, and those above it, are audited, too."""
        place = self.place(parent, name)
        if place is None or place[1]:
            return place
        audited = filter(None, (self.place(one, b".") for one in self._folders))
        return place[0], any(path.startswith(f"{place[0]}/") for path, _ in audited)

    def _arrival(self, action: str, old: Place | None, parent: int, name: bytes) -> What | None:
        new = self.place(parent, name)
        detail = "replaces a file" if action == "rename" and self._has(parent, name) else ""
        self._known = {}
        if old is None:
            return new and ("save", new, None, detail)
        if new is not None:
            return action, old, new, detail
        is_link = action == "link" and self._transaction.level >= REWIND
        return "hide", old, None, "as a further link" if is_link else ""

    def _has(self, parent: int, name: bytes) -> bool:
        is_possible = 0 < parent < NUMBER_END and 0 < len(name) < 256
        return is_possible and self._tables.get(DENTRIES, key(parent) + name) is not None


def _shortened(path: str) -> str:
    half = PATH_MAX_BYTES // 2
    return path if len(path) <= PATH_MAX_BYTES else f"{path[:half]}…{path[-half:]}"


def _attributes(change: ops.SetAttributes) -> tuple[str, str]:
    owner = ":".join("" if one is None else str(one) for one in (change.uid, change.gid))
    parts = {
        "truncate": change.size_bytes is not None and f"size {change.size_bytes}",
        "chown": owner != ":" and f"owner {owner}",
        "chmod": change.mode is not None and f"mode {change.mode:04o}",
        "chattr": change.flags is not None and f"flags {change.flags:#x}",
    }
    action = next((action for action, text in parts.items() if text), "touch")
    return action, ", ".join(text for text in parts.values() if text)


def _xattr(name: bytes, verb: str) -> tuple[str, str]:
    """The attributes of the web gateway are its own notes."""
    action = "acl" if name.startswith(b"system.") else "xattr"
    return action * (not name.startswith(b"trusted.web.")), f"{verb} {path_text(name)}"


_OF_NAME: dict[type, Callable[[Any], tuple[str, str]]] = {
    **dict.fromkeys((ops.Create, ops.MakeNode, ops.CreateSmallFile), lambda _: ("create", "")),
    ops.MakeDirectory: lambda _: ("mkdir", ""),
    ops.MakeSymlink: lambda made: ("symlink", path_text(made.target)),
    ops.Unlink: lambda _: ("delete", ""),
    ops.RemoveDirectory: lambda _: ("rmdir", ""),
    ops.MakeJunction: lambda made: ("mkdir", f"junction to volume {made.root}"),
    ops.RemoveJunction: lambda gone: ("rmdir", f"junction to volume {gone.root}"),
}
_OF_INODE: dict[type, Callable[[Any], tuple[str, str]]] = {
    **dict.fromkeys((ops.CommitWrite, ops.SetContents, ops.CloneChunks), lambda _: ("write", "")),
    ops.SetAttributes: _attributes,
    ops.SetXattr: lambda change: _xattr(change.name, "set"),
    ops.RemoveXattr: lambda change: _xattr(change.name, "remove"),
    ops.SetQuota: lambda new: (
        "" if new.temporary else "quota",
        f"{new.files_max} files, {new.bytes_max} bytes",
    ),
    ops.SetClass: lambda new: ("class" * (not new.first_index), str(new.storage_class)),
}


# -- commands


def note_restore(transaction: Transaction, command: RestoreName) -> None:
    """Record a name that has come back from the trash."""
    if (recorder := Recorder.of(transaction, via="trash")) is not None:
        if place := recorder.place(command.to_directory, command.to_name):
            recorder.add(("restore", place, None, ""), command.caller)
        recorder.close()


def _put(tables: Tables, state: AuditStatus) -> None:
    tables.put(SETTINGS, STATE, _MARK + codec.encode(state))


def set_audit(transaction: Transaction, command: AuditSettings) -> Done:
    """See `AuditSettings`."""
    if transaction.level < OFFICE:
        raise Failure(Code.CONFIG, TOO_EARLY)
    state = stored(transaction.tables)
    trail = state.trail or max(1, transaction.now_ns)
    _put(transaction.tables, replace(state, settings=command, trail=trail))
    return Done()


def record_events(transaction: Transaction, command: RecordEvents) -> Done:
    """See `RecordEvents`."""
    tables, recorder = transaction.tables, Recorder.of(transaction, via=command.via[:TEXT_MAX])
    seen, id = (tables.get(SETTINGS, REQUESTS) or _MARK)[1:], command.id.ljust(ID_BYTES)[:ID_BYTES]
    if recorder is None or id in (seen[at : at + ID_BYTES] for at in range(0, len(seen), ID_BYTES)):
        return Done()
    tables.put(SETTINGS, REQUESTS, _MARK + (id + seen)[: REQUESTS_KEPT * ID_BYTES])
    for event in command.events[:EVENTS_MAX]:
        place = recorder.place(event.inode, event.name[:TEXT_MAX]) if event.inode else None
        what = event.action[:TEXT_MAX], place, None, event.detail
        recorder.add(what, Credentials(0, 0, origin=(event.uid, event.address)))
    recorder.close()
    return Done()


def audit_moved(transaction: Transaction, command: AuditMoved) -> Done:
    """See `AuditMoved`."""
    tables, state = transaction.tables, stored(transaction.tables)
    if not state.trail:
        return Done()
    if state.moved < command.last <= _counts(tables, state.moved)[0]:
        for at, _ in list(tables.scan(SETTINGS, QUEUE, QUEUE + key(command.last + 1))):
            tables.delete(SETTINGS, at)
        state = replace(state, moved=command.last, digest=command.digest)
    _put(tables, replace(state, expired=max(state.expired, min(command.expired, state.moved))))
    recorder = Recorder(transaction, state, "")
    recorder.note_gap()
    recorder.close()
    return Done()
