"""The log of one edited file, and the state that follows from it on every gateway.

`edits/file-IDENTITY` is its `Head`; before 0.10.0 that was `edits/FOLDER-DIGEST`. Head and entries
lie in the file's shard (S8), and get its storage class if that is encrypted.

The head is made exclusively, so all gateways begin with the same text. `edit-logs/ID/N` is the
`Entry` N, from 1 on. That is made exclusively, too: of two gateways that append, one has to read
the other's entry first.
"""

import errno
import re
from collections import Counter
from collections.abc import Callable, Iterable
from functools import reduce
from typing import Literal, NamedTuple

import msgspec
import trio

from dfs.client import Client
from dfs.errors import os_failure
from dfs.files.documents import ATTEMPTS, Documents
from dfs.files.user_files import Files, Stamp
from dfs.gateway.web.editing.operations import Operation, Step, applied, end_of, moved, transformed
from dfs.gateway.workers.plain_text import encoding_of
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Env

TEXT_MAX_BYTES = 1 << 20
LETTERS_MAX = 1 << 20  # that typing may lead to
WATCHED_NS = 60 * 10**9
FOLLOWED_MAX = 100
CURSORS_MAX = 30  # of one log; those that have rested longest are dropped
LOGS = "edit-logs"
_CRLF = "\ud800"  # stands for CR and LF as one letter; no text has a surrogate

Permissions = tuple[int, int, int, bytes]


def permissions_of(file: Attributes) -> Permissions:
    return file.uid, file.gid, file.mode, file.acl


class Style(NamedTuple):
    """How a file spells its text, which a log has without a mark and with plain line ends."""

    encoding: str
    has_mark: bool
    line_end: str
    is_mixed: bool = False  # it has other line ends, too

    @classmethod
    def read(cls, data: bytes) -> tuple[str, Style] | None:
        """None for what is no text, or would not be saved as it is."""
        encoding = encoding_of(data) if len(data) <= TEXT_MAX_BYTES else None
        try:
            text = data.decode(encoding) if encoding else None
        except UnicodeDecodeError:
            return None
        if text is None or encoding is None or text.encode(encoding, "replace") != data:
            return None
        ends = Counter(re.findall(r"\r\n?|\n", text))
        about = text.startswith("\ufeff"), max(ends, key=ends.__getitem__, default="\n")
        return plain(text.removeprefix("\ufeff")), cls(encoding, *about, len(ends) > 1)

    def can_spell(self, text: str) -> bool:
        if self.encoding.startswith("utf"):
            return True
        return text.encode(self.encoding, "replace").decode(self.encoding, "replace") == text

    def written(self, text: str) -> bytes:
        return self._encoded(text.replace("\n", self.line_end))

    def changed(self, data: bytes, changes: Iterable[Operation]) -> bytes:
        """Apply changes to a file's bytes, so that each line that stays keeps its own end."""
        text = data.decode(self.encoding).removeprefix("\ufeff").replace("\r\n", _CRLF)
        new_end = self.line_end.replace("\r\n", _CRLF)
        for change in changes:
            steps = [one.replace("\n", new_end) if isinstance(one, str) else one for one in change]
            text = applied(text, steps)
        text = text.replace("\r\n", _CRLF + "\n")  # two ends that have met must not become one
        return self._encoded(text.replace(_CRLF, "\r\n"))

    def _encoded(self, text: str) -> bytes:
        """A letter that the encoding lacks makes it UTF-8."""
        text = "\ufeff" * self.has_mark + text
        try:
            return text.encode(self.encoding)
        except UnicodeEncodeError:
            return text.encode()


def plain(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n")


class Head(msgspec.Struct, frozen=True):
    """The file when the log began."""

    id: str
    time_ns: int
    folder: int
    name: bytes
    stamp: Stamp
    permissions: Permissions
    style: Style
    text: str
    identity: int = 0  # the log follows this file; without one, whichever has the name
    storage_class: int = 0


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One step of a log.

    typed      `uid` has made the change `steps`, the `serial`-th of that `page`
    present    `uid` has the page open. It may name a `page`: that has its
               `selection` there, or without one is closed
    saving     the file `stamp` has the text after the entry `upto`, and is about to get the name
    saved      it has got the name
    merged     the file was changed from elsewhere, by `steps`, and is `stamp` now
    appended   somebody has appended `text` to the replaced file `stamp`, up to `upto` bytes
    problem    `text` says why saving has to wait
    ended      nothing follows; `text` says why, if not all was saved
    """

    kind: Literal["typed", "present", "saving", "saved", "merged", "appended", "problem", "ended"]
    time_ns: int
    uid: int = 0
    steps: tuple[Step, ...] = ()
    page: str = ""
    serial: int = 0
    stamp: Stamp = (0, 0)
    upto: int = 0
    text: str = ""
    permissions: Permissions | None = None
    style: Style | None = None
    replaces: tuple[int, int] = (0, 0)  # of `saving`: inode and size of the file before
    selection: tuple[int, int] | None = None  # anchor and head


class Cursor(NamedTuple):
    """A page's selection, from `anchor` to `head`, and when the page has last set it."""

    uid: int
    time_ns: int
    anchor: int
    head: int

    def after(self, steps: Operation) -> Cursor:
        return self._replace(anchor=moved(self.anchor, steps), head=moved(self.head, steps))


class Change(NamedTuple):
    """What an entry has done to the text."""

    number: int
    steps: Operation
    page: str = ""
    uid: int = 0  # who has typed it


class State:
    """What a log says up to its entry `number`. Pure.

    The file `stamp` has the text `base`, and `unsaved` leads from there to `text`.
    """

    def __init__(self, head: Head) -> None:
        self.number, self.letters, self.text = 0, 0, head.text
        self.stamp, self.base, self.style = head.stamp, head.text, head.style
        self.permissions = head.permissions
        self._follows_identity = bool(head.identity)  # so every file that it meets is the same one
        self.changes, self.unsaved = list[Change](), list[Change]()
        self.attempts: dict[int, Entry] = {}  # savings of which any may have happened, by inode
        self.replaced: dict[
            int, tuple[int, int]
        ] = {}  # by inode: size, and until when it is watched
        self.serials: dict[str, int] = {}
        self.cursors: dict[str, Cursor] = {}  # by page, the latest last
        self.seen_ns: dict[int, int] = {}  # by uid, the latest last
        self.joined: dict[int, int] = {}  # by uid, the first entry; earlier ones are not for him
        self.typed_ns = self.unsaved_ns = self.present_ns = head.time_ns
        self.savers_number, self.problem, self.has_ended = 0, "", False

    def follow(self, entry: Entry) -> None:
        self.number += 1
        if entry.kind in ("typed", "present"):
            self.joined.setdefault(entry.uid, self.number)
            self.seen_ns.pop(entry.uid, None)
            self.seen_ns[entry.uid] = self.present_ns = entry.time_ns
        else:
            self.savers_number = self.number
        match entry.kind:
            case "typed":
                self.serials[entry.page] = entry.serial
                self._change(entry.steps, entry)
                end = end_of(entry.steps)
                self._place_cursor(entry, (end, end))
            case "present":
                self._place_cursor(entry, entry.selection)
            case "appended":
                self.replaced[entry.stamp[0]] = entry.upto, 2**63
                self._change((len(self.text), entry.text), entry)
            case "saving":
                self.attempts[entry.stamp[0]] = entry
            case "saved":
                self._saved(self.attempts[entry.stamp[0]], entry.time_ns)
            case "merged":
                self._merge(entry)
            case "problem" | "ended":
                self.problem, self.has_ended = entry.text, entry.kind == "ended"
        self.permissions = entry.permissions or self.permissions

    def _place_cursor(self, entry: Entry, selection: tuple[int, int] | None) -> None:
        self.cursors.pop(entry.page, None)
        if selection is not None:
            self.cursors[entry.page] = Cursor(entry.uid, entry.time_ns, *selection)
        if len(self.cursors) > CURSORS_MAX:
            del self.cursors[next(iter(self.cursors))]

    def _change(self, steps: Operation, entry: Entry) -> None:
        self.unsaved_ns = self.unsaved_ns if self.unsaved else entry.time_ns
        self.typed_ns = entry.time_ns
        self.unsaved.append(self._apply(steps, entry.page, entry.uid))

    def _apply(self, steps: Operation, page: str = "", uid: int = 0) -> Change:
        self.text = applied(self.text, steps)
        self.cursors = {page: one.after(steps) for page, one in self.cursors.items()}
        self.letters += sum(len(step) if isinstance(step, str) else 1 for step in steps)
        self.changes.append(Change(self.number, steps, page, uid))
        return self.changes[-1]

    def _saved(self, saving: Entry, time_ns: int) -> None:
        self.base = self.text_after(saving.upto)
        self.unsaved = [one for one in self.unsaved if one.number > saving.upto]
        # A program may have had the first file open for long. Others have only just been opened.
        until_ns = time_ns + WATCHED_NS if self.replaced else 2**63
        self.replaced = {inode: one for inode, one in self.replaced.items() if one[1] > time_ns}
        self.replaced[saving.replaces[0]] = saving.replaces[1], until_ns
        self.stamp, self.attempts, self.problem, self.unsaved_ns = saving.stamp, {}, "", time_ns

    def _merge(self, entry: Entry) -> None:
        theirs: Operation = entry.steps
        self.base = applied(self.base, theirs)
        for at, change in enumerate(self.unsaved):
            ours, theirs = transformed(change.steps, theirs)
            self.unsaved[at] = change._replace(steps=ours)
        self._apply(theirs)
        self.stamp, self.attempts, self.style = entry.stamp, {}, entry.style or self.style

    @property
    def typists(self) -> list[int]:
        """Who has typed what is not saved, the latest first."""
        return list(dict.fromkeys(one.uid for one in reversed(self.unsaved) if one.uid))

    def text_after(self, number: int) -> str:
        """Return the base with the unsaved changes up to that entry."""
        return reduce(
            applied, (one.steps for one in self.unsaved if one.number <= number), self.base
        )

    def is_about(self, file: Attributes) -> bool:
        """Whether all who may write to that file may know this text."""
        is_ours = file.inode == self.stamp[0] or file.inode in self.attempts
        return is_ours or self._follows_identity or permissions_of(file) == self.permissions


class Log:
    """One gateway's view of a log. `key` names its head."""

    def __init__(self, env: Env, client: Client, key: str, head: Head) -> None:
        self.key, self.head, self.state = key, head, State(head)
        folder, shard = f"{LOGS}/{head.id}", shard_of(head.folder)
        self._entries = Documents(env, client, Entry, folder, kept_bytes=1 << 16, shard=shard)
        self.storage_class = head.storage_class  # of the file, as this gateway last saw it
        self._reading = trio.Lock()

    async def catch_up(self) -> State:
        async with self._reading:
            while not self.state.has_ended and (entry := await self._next()):
                self.state.follow(entry)
        return self.state

    async def _next(self) -> Entry | None:
        return await self._entries.read(str(self.state.number + 1))

    async def append(self, make: Callable[[State], Entry | None]) -> bool:
        """Append what `make` returns for the latest state. Returns False if that is nothing."""
        for _ in range(ATTEMPTS):
            state = await self.catch_up()
            if state.has_ended or (entry := make(state)) is None:
                return False
            protect_as = self.storage_class if entry.steps or entry.text else 0
            if await self._entries.add(str(state.number + 1), entry, protect_as=protect_as):
                await self.catch_up()
                return True
        raise os_failure(errno.EBUSY)


class Logs:
    """The logs that one gateway follows."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self._files = Files(env, client, ROOT, lasts=True)
        self.heads = Documents(env, client, Head, "edits")
        self._followed: dict[str, Log] = {}

    def heads_in(self, shard: int) -> Documents[Head]:
        return self.heads.in_shard(shard)

    def shard_of(self, key: str) -> int:
        """Return the shard that has the log with that key, if any has."""
        found = re.fullmatch(r"file-([0-9]{1,19})", key)
        shard = shard_of(int(found[1])) if found else 0
        return shard if shard in self._client.shards else 0

    async def find(self, key: str) -> Log | None:
        """Return the log of a name, caught up; None if it has none."""
        head = await self.heads_in(self.shard_of(key)).read(key)
        known = self._followed.pop(key, None)
        if head is None:
            return None
        is_known = known is not None and known.head.id == head.id
        log = self._followed[key] = (
            known if known and is_known else Log(self._env, self._client, key, head)
        )
        while len(self._followed) > FOLLOWED_MAX:
            del self._followed[next(iter(self._followed))]
        await log.catch_up()
        return log

    async def remove(self, log: Log) -> None:
        """Remove the head of a log that has ended. `sweep` removes its entries."""
        heads = self.heads_in(self.shard_of(log.key))
        await heads.remove_if(log.key, lambda head: head.id == log.head.id)

    async def sweep(self, shard: int = 0) -> None:
        """Remove the entries of logs that have been without a head for a while."""
        files, before_ns = self._files, self._client.now_ns() - WATCHED_NS
        top = await files.gateway_folder(LOGS, shard=shard)
        if top is not None:
            old = [one async for one in files.listed(top) if one.attributes.mtime_ns < before_ns]
            stored = self.heads_in(shard)
            heads = {key: head.id.encode() async for key, head in stored.each()} if old else {}
            for one in old:
                if one.name not in heads.values():
                    await files.empty(one.attributes.inode)
                    await files.remove_directory(top, one.name)
