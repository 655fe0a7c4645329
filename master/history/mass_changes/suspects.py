"""Notes the files that an operation may have destroyed. This runs for every commit of the leader.

It changes no state, and most operations cost it no read. All its memory is bounded, and ends with
the leadership. A *suspect* is one of these:

- a file that was written or truncated in place, unless its client has just created it, after the
  last snapshot;
- a file that has replaced a document, at once or after that was removed;
- a file that was renamed to a known ending of ransomware.

It also notes each person's new files and removed documents, which `evidence` pairs later.
"""

import struct
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from dfs.caches.lru import LruCache
from dfs.errors import Failure
from dfs.layout import NAME_MAX_BYTES
from dfs.messages import operations as ops
from dfs.messages.audit import NOBODY
from dfs.messages.common import Attributes, Credentials, Refused
from dfs.messages.metadata import Answer, Numbered
from dfs.rules.damage.formats import is_noise
from dfs.rules.damage.mass_changes import WINDOW_S, is_document, is_ransom_name
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_contents, decode_entry, key
from dfs.rules.namespace.tables import CONTENTS, DENTRIES, INODES, Readable
from master.state.transaction import Transaction
from master.state.volumes import credentials

WINDOW_NS = WINDOW_S * 10**9
FRESH_NS = 60 * 10**9  # for so long, the writes of a file's creator are its first contents
ACTORS_MAX = 256
FILES_MAX = 1024  # in each list of an actor
REMEMBERED_MAX = 10_000  # entries of each cache
UNREADABLE = Failure, struct.error, IndexError  # what a damaged row raises

Name = tuple[int, bytes]  # a directory, and a name in it


class Source(NamedTuple):
    """A client. `volume` is that of its credential."""

    session: int
    client: str
    volume: int


class Suspect(NamedTuple):
    """`at_ns` is the state's time of its first change. `changed_s`, of its last, is monotonic.

    `original` is the name of the document that it stands for, if that is not its own.
    """

    source: Source
    at_ns: int
    changed_s: float
    name: Name | None = None
    original: bytes = b""
    old_bytes: int = 0  # if it was emptied or replaced: the size before
    version: int = 0  # the `data_version` that was judged


@dataclass(slots=True)
class Actor:
    """One user, on all clients of a volume, or on all with the cluster key."""

    volume: int
    uid: int
    suspects: dict[int, Suspect] = field(default_factory=dict)  # by inode; not judged yet
    damaged: dict[int, Suspect] = field(default_factory=dict)  # too few for an alert so far
    added: deque[Name] = field(default_factory=partial(deque, maxlen=FILES_MAX))
    removed: deque[Suspect] = field(default_factory=partial(deque, maxlen=FILES_MAX))
    has_news: bool = False

    def add(self, inode: int, suspect: Suspect) -> None:
        """Of too many, every other one goes. The rest still span the folders of a walk."""
        suspects = self.suspects
        known = self.damaged.pop(inode, None) or suspects.get(inode)
        if known is not None and suspect.at_ns - known.at_ns < WINDOW_NS:
            suspect = suspect._replace(
                at_ns=min(known.at_ns, suspect.at_ns),
                name=suspect.name or known.name,
                original=known.original or suspect.original,
                old_bytes=max(known.old_bytes, suspect.old_bytes),
            )
        elif len(suspects) >= FILES_MAX:
            for dropped in list(suspects)[1::2]:
                del suspects[dropped]
        suspects[inode], self.has_news = suspect, True


def inode_at(tables: Readable, directory: int, name: bytes) -> int:
    """Return the inode that a name leads to, or 0."""
    is_possible = 0 < directory < NUMBER_END and 0 < len(name) <= NAME_MAX_BYTES
    entry = tables.get(DENTRIES, key(directory) + name) if is_possible else None
    return decode_entry(entry)[0] if entry else 0


def size_of(tables: Readable, inode: int) -> int:
    row = tables.get(INODES, key(inode % NUMBER_END))
    return Inode.size_of(row) if row else 0


def inline_data(tables: Readable, inode: int) -> bytes | None:
    """Return the bytes of a file that the masters store, or None."""
    stored = tables.get(CONTENTS, key(inode % NUMBER_END))
    return bytes(decode_contents(stored)[0]) if stored else None


class Suspects:
    """The suspects of one leadership.

    `ignored` are files whose writes are of no interest. `renamed` has the documents that have got
    a name of another kind: the old name, and the new one.
    """

    def __init__(self, tables: Readable, monotonic: Callable[[], float]) -> None:
        self._tables, self._monotonic = tables, monotonic
        self.actors = LruCache[tuple[int, int], Actor](most_entries=ACTORS_MAX)
        self.ignored = LruCache[int, int](most_entries=REMEMBERED_MAX)  # inode -> since when
        self.renamed = LruCache[int, tuple[bytes, Name]](most_entries=REMEMBERED_MAX)
        self._changed_by = LruCache[int, tuple[int, int]](most_entries=REMEMBERED_MAX)  # an actor
        self._sources = LruCache[int, Source](most_entries=REMEMBERED_MAX)
        self._fresh = LruCache[int, tuple[int, int]](most_entries=REMEMBERED_MAX)  # session, time
        # The names that documents have left: when, and the document's name if that was another.
        self._vacated = LruCache[Name, tuple[int, bytes]](most_entries=REMEMBERED_MAX)
        self._lost_bytes = 0  # of the file that the present operation empties or replaces
        self._followers: dict[type, Callable[[Transaction, Any], None]] = {
            **dict.fromkeys((ops.Create, ops.CreateSmallFile, ops.MakeLink), self._created),
            **dict.fromkeys((ops.CommitWrite, ops.ReplaceChunk, ops.SetContents), self._written),
            ops.SetAttributes: self._attributes_set,
            ops.Rename: self._renamed,
            ops.Unlink: self._unlinked,
        }

    def note_snapshot(self) -> None:
        """It has the files that were new, so their next writes change something."""
        self._fresh.clear()

    def is_changed_by_another(self, actor: Actor, inode: int) -> bool:
        """Files are judged as they are now, so the last one to change a file answers for it."""
        return self._changed_by.get(inode) not in (None, (actor.volume, actor.uid))

    def observe(
        self, transaction: Transaction, perform: Callable[[Numbered], Answer], numbered: Numbered
    ) -> Answer:
        """Perform an operation, and follow it. A damaged row must not change the outcome."""
        operation = numbered.operation
        follow = self._followers.get(type(operation))
        if follow is None:
            return perform(numbered)
        try:
            self._lost_bytes = self._before(operation, transaction.now_ns)
        except UNREADABLE:
            return perform(numbered)
        answer = perform(numbered)
        if type(answer) is Refused:
            return answer
        if type(operation) is ops.Create and type(answer) is Attributes and not answer.size_bytes:
            self._fresh.put(answer.inode, (transaction.sender, transaction.now_ns))
        with suppress(*UNREADABLE):
            follow(transaction, operation)
        return answer

    def _before(self, operation: ops.Operation, now_ns: int) -> int:
        """Return the size of the file that the operation is about to empty or replace, or 0."""
        if type(operation) is ops.SetContents:
            if not operation.size_bytes or is_noise(operation.data):
                old = inline_data(self._tables, operation.inode) or b""
                return 0 if is_noise(old) else len(old)
        elif type(operation) is ops.SetAttributes:
            return size_of(self._tables, operation.inode) if operation.size_bytes == 0 else 0
        elif type(operation) is ops.Rename:
            name = operation.new_parent, operation.new_name
            replaced = inode_at(self._tables, *name)
            original, _ = self.renamed.get(replaced) or (b"", None)
            if replaced and (original or is_document(operation.new_name)):
                self._vacated.put(name, (now_ns, original))
                return size_of(self._tables, replaced)
        return 0

    # -- contents

    def _attributes_set(self, transaction: Transaction, operation: ops.SetAttributes) -> None:
        if operation.size_bytes is not None:
            self._written(transaction, operation)

    def _written(
        self,
        transaction: Transaction,
        write: ops.CommitWrite | ops.ReplaceChunk | ops.SetContents | ops.SetAttributes,
    ) -> None:
        now_ns = transaction.now_ns
        if self._lost_bytes:
            self._fresh.pop(write.inode)
        creator, created_ns = self._fresh.get(write.inode) or (0, 0)
        if creator == transaction.sender and now_ns - created_ns < FRESH_NS:
            return
        if write.caller and now_ns - (self.ignored.get(write.inode) or 0) > WINDOW_NS:
            self._blame(transaction, write.caller, write.inode, self._suspect(transaction, now_ns))

    # -- names

    def _created(
        self, transaction: Transaction, made: ops.Create | ops.CreateSmallFile | ops.MakeLink
    ) -> None:
        self._arrived(transaction, made.caller, (made.parent, made.name))

    def _renamed(self, transaction: Transaction, rename: ops.Rename) -> None:
        name, now_ns = (rename.new_parent, rename.new_name), transaction.now_ns
        inode = inode_at(self._tables, *name)
        original, _ = self.renamed.pop(inode) or (rename.name, None)
        if is_document(rename.name):
            self._vacated.put((rename.parent, rename.name), (now_ns, b""))
        if inode and is_document(original) and not is_document(rename.new_name):
            self.renamed.put(inode, (original, name))
        if is_ransom_name(original, rename.new_name) and rename.name != rename.new_name:
            self._add(transaction, rename.caller, name, now_ns, original=original)
        else:
            self._arrived(transaction, rename.caller, name)

    def _arrived(self, transaction: Transaction, caller: Credentials, name: Name) -> None:
        vacated_ns, original = self._vacated.pop(name) or (0, b"")
        if transaction.now_ns - vacated_ns < WINDOW_NS:
            self._add(transaction, caller, name, vacated_ns, original)
        else:
            actor = self._actor(transaction, caller)
            actor.added.append(name)
            actor.has_news |= bool(actor.removed)

    def _unlinked(self, transaction: Transaction, gone: ops.Unlink) -> None:
        if is_document(gone.name):
            name = gone.parent, gone.name
            self._vacated.put(name, (transaction.now_ns, b""))
            actor = self._actor(transaction, gone.caller)
            actor.removed.append(self._suspect(transaction, transaction.now_ns, name))
            actor.has_news |= bool(actor.added)

    def _add(
        self,
        transaction: Transaction,
        caller: Credentials,
        name: Name,
        at_ns: int,
        original: bytes = b"",
    ) -> None:
        if inode := inode_at(self._tables, *name):
            suspect = self._suspect(transaction, at_ns, name, original)
            self._blame(transaction, caller, inode, suspect)

    def _blame(
        self, transaction: Transaction, caller: Credentials, inode: int, suspect: Suspect
    ) -> None:
        actor = self._actor(transaction, caller)
        actor.add(inode, suspect)
        self._changed_by.put(inode, (actor.volume, actor.uid))

    def _suspect(
        self, transaction: Transaction, at_ns: int, name: Name | None = None, original: bytes = b""
    ) -> Suspect:
        source = self._source(transaction)
        return Suspect(source, at_ns, self._monotonic(), name, original, self._lost_bytes)

    def _source(self, transaction: Transaction) -> Source:
        session = transaction.sender
        source = self._sources.get(session)
        if source is None:  # the session may be over when its suspects are examined
            known = transaction.find_session(session)
            credential = credentials.of_session(self._tables, session)
            client = known.client if known else ""
            if credential:
                client = f"credential {credential.name}: {client}"
            source = Source(session, client, credential.volume if credential else 0)
            self._sources.put(session, source)
        return source

    def _actor(self, transaction: Transaction, caller: Credentials) -> Actor:
        uid = caller.origin[0] if caller.origin and caller.origin[0] != NOBODY else transaction.uid
        who = self._source(transaction).volume, uid
        actor = self.actors.get(who)
        if actor is None:
            self.actors.put(who, actor := Actor(*who))
        return actor
