"""Notes the files that an operation may have destroyed. This runs for every commit of the leader.

It changes no state, and most operations cost it no read. All its memory is bounded, and ends with
the leadership. A *suspect* is one of these:

- a file that was renamed to a name with an added ending;
- a file with such a name, whose original was removed before or afterwards;
- a file that has replaced a document, at once or after that was removed;
- a file that was written in place, unless the same client has just created it.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from dfs.errors import Failure
from dfs.layout import NAME_MAX_BYTES
from dfs.lru import LruCache
from dfs.messages import operations as ops
from dfs.messages.audit import NOBODY
from dfs.messages.common import Attributes, Credentials, Refused
from dfs.messages.metadata import Answer, Numbered
from dfs.namespace._mass_changes import (
    HEAD_BYTES,
    WINDOW_S,
    has_added_ending,
    is_document,
    is_noise,
    original_of,
)
from dfs.namespace.records import NUMBER_END, decode_contents, decode_entry, key
from dfs.namespace.tables import CONTENTS, DENTRIES, Readable
from master.state import credentials
from master.state.transaction import Transaction

WINDOW_NS = WINDOW_S * 10**9
FRESH_NS = 60 * 10**9  # for so long, the writes of a file's creator are its first contents
ACTORS_MAX, SUSPECTS_MAX = 512, 512  # the latter of each actor
REMEMBERED_MAX = 10_000  # entries of each cache
_DAMAGE = Failure, struct.error, IndexError

Name = tuple[int, bytes]  # a directory, and a name in it


class Suspect(NamedTuple):
    """With an `original`, its name tells. Otherwise it counts only if its contents are noise."""

    at_ns: int
    name: Name | None = None
    original: bytes = b""  # the name without the added ending


@dataclass(slots=True)
class Actor:
    """One user of one client."""

    session: int
    client: str
    volume: int
    uid: int
    suspects: dict[int, Suspect] = field(default_factory=dict)  # by inode
    has_news: bool = False

    def add(self, inode: int, suspect: Suspect) -> None:
        """Of too many, the first ones and the last stay. They span the folder of a walk."""
        suspects = self.suspects
        known = suspects.get(inode)
        if known is not None and suspect.at_ns - known.at_ns < WINDOW_NS:
            if suspect.name is None:
                return
            suspect = suspect._replace(at_ns=min(known.at_ns, suspect.at_ns))
        elif len(suspects) >= SUSPECTS_MAX:
            suspects.popitem()
        suspects[inode], self.has_news = suspect, True


def inode_at(tables: Readable, directory: int, name: bytes) -> int:
    """Return the inode that a name leads to, or 0."""
    is_possible = 0 < directory < NUMBER_END and 0 < len(name) <= NAME_MAX_BYTES
    entry = tables.get(DENTRIES, key(directory) + name) if is_possible else None
    return decode_entry(entry)[0] if entry else 0


def small_head(tables: Readable, inode: int) -> bytes | None:
    """Return the first bytes of a file that the masters store, or None."""
    stored = tables.get(CONTENTS, key(inode % NUMBER_END))
    return decode_contents(stored)[0][:HEAD_BYTES] if stored else None


class Suspects:
    """The suspects of one leadership. `ignored` are files whose writes are of no interest."""

    def __init__(self, tables: Readable) -> None:
        self._tables = tables
        self.actors = LruCache[tuple[int, int], Actor](most_entries=ACTORS_MAX)
        self.ignored = LruCache[int, int](most_entries=REMEMBERED_MAX)  # inode -> since when
        self._fresh = LruCache[int, tuple[int, int]](most_entries=REMEMBERED_MAX)  # session, time
        self._vacated = LruCache[Name, int](most_entries=REMEMBERED_MAX)  # of documents -> when
        self._beside = LruCache[Name, tuple[bytes, int]](most_entries=REMEMBERED_MAX)
        self._followers: dict[type, Callable[[Transaction, Any], None]] = {
            **dict.fromkeys((ops.Create, ops.CreateSmallFile, ops.MakeLink), self._created),
            **dict.fromkeys((ops.CommitWrite, ops.ReplaceChunk), self._written),
            ops.SetContents: self._contents_set,
            ops.SetAttributes: self._attributes_set,
            ops.Rename: self._renamed,
            ops.Unlink: self._unlinked,
        }

    def observe(
        self, transaction: Transaction, perform: Callable[[Numbered], Answer], numbered: Numbered
    ) -> Answer:
        """Perform an operation, and follow it. A damaged row must not change the outcome."""
        operation = numbered.operation
        follow = self._followers.get(type(operation))
        if follow is None:
            return perform(numbered)
        try:
            self._before(operation, transaction.now_ns)
        except _DAMAGE:
            return perform(numbered)
        answer = perform(numbered)
        if type(answer) is Refused:
            return answer
        if type(operation) is ops.Create and type(answer) is Attributes and not answer.size_bytes:
            self._fresh.put(answer.inode, (transaction.sender, transaction.now_ns))
        with suppress(*_DAMAGE):
            follow(transaction, operation)
        return answer

    def _before(self, operation: ops.Operation, now_ns: int) -> None:
        """Note what the operation is about to replace."""
        if type(operation) is ops.Rename:
            name = operation.new_parent, operation.new_name
            if is_document(operation.new_name) and inode_at(self._tables, *name):
                self._vacated.put(name, now_ns)
        elif type(operation) is ops.SetContents and is_noise(operation.data):
            head = small_head(self._tables, operation.inode)
            if head and not is_noise(head):
                self._fresh.pop(operation.inode)

    # -- contents

    def _attributes_set(self, transaction: Transaction, operation: ops.SetAttributes) -> None:
        if operation.size_bytes == 0:
            self._fresh.pop(operation.inode)

    def _contents_set(self, transaction: Transaction, operation: ops.SetContents) -> None:
        if is_noise(operation.data):
            self._written(transaction, operation)

    def _written(
        self, transaction: Transaction, write: ops.CommitWrite | ops.ReplaceChunk | ops.SetContents
    ) -> None:
        now_ns = transaction.now_ns
        if type(write) is ops.ReplaceChunk and not write.index:  # a snapshot has the old head
            self._fresh.pop(write.inode)
        creator, created_ns = self._fresh.get(write.inode) or (0, 0)
        if creator == transaction.sender and now_ns - created_ns < FRESH_NS:
            return
        if write.caller and now_ns - (self.ignored.get(write.inode) or 0) > WINDOW_NS:
            self._actor(transaction, write.caller).add(write.inode, Suspect(now_ns))

    # -- names

    def _created(
        self, transaction: Transaction, made: ops.Create | ops.CreateSmallFile | ops.MakeLink
    ) -> None:
        self._arrived(transaction, made.caller, (made.parent, made.name))

    def _renamed(self, transaction: Transaction, rename: ops.Rename) -> None:
        name = rename.new_parent, rename.new_name
        if rename.parent == rename.new_parent and has_added_ending(rename.name, rename.new_name):
            self._add(transaction, rename.caller, name, transaction.now_ns, rename.name)
        else:
            self._unlinked(transaction, rename)
            self._arrived(transaction, rename.caller, name)

    def _arrived(self, transaction: Transaction, caller: Credentials, name: Name) -> None:
        if vacated_ns := self._vacated.pop(name):
            self._add(transaction, caller, name, vacated_ns)
        elif original := original_of(name[1]):
            self._beside.put((name[0], original), (name[1], transaction.now_ns))
            if vacated_ns := self._vacated.get((name[0], original)):
                self._add(transaction, caller, name, vacated_ns, original)

    def _unlinked(self, transaction: Transaction, gone: ops.Unlink | ops.Rename) -> None:
        if is_document(gone.name):
            self._vacated.put((gone.parent, gone.name), transaction.now_ns)
            if beside := self._beside.pop((gone.parent, gone.name)):
                self._add(transaction, gone.caller, (gone.parent, beside[0]), beside[1], gone.name)

    def _add(
        self,
        transaction: Transaction,
        caller: Credentials,
        name: Name,
        at_ns: int,
        original: bytes = b"",
    ) -> None:
        if transaction.now_ns - at_ns < WINDOW_NS and (inode := inode_at(self._tables, *name)):
            self._actor(transaction, caller).add(inode, Suspect(at_ns, name, original))

    def _actor(self, transaction: Transaction, caller: Credentials) -> Actor:
        session = transaction.sender
        uid = caller.origin[0] if caller.origin and caller.origin[0] != NOBODY else transaction.uid
        actor = self.actors.get((session, uid))
        if actor is None:  # the session may be over when its suspects are examined
            known = transaction.find_session(session)
            credential = credentials.of_session(self._tables, session)
            client = known.client if known else ""
            if credential:
                client = f"credential {credential.name}: {client}"
            actor = Actor(session, client, credential.volume if credential else 0, uid)
            self.actors.put((session, uid), actor)
        return actor
