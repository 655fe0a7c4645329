"""Removes the temporary files and trees that killed commands and gateways leave.

    .dfs-s3-sSESSION-RANDOM   is abandoned once that session of the masters has ended
    .dfs-s3-HOUR-RANDOM       belongs to a web upload in pieces, which outlives sessions
    .dfs-s3-RANDOM            the same for S3

`sweep` clears one directory. Commands do that where they write, and S3 gateways in all buckets.
Web gateways do it where a note `web-saving/HOUR-FOLDER` says that temporary names were made in that
hour. A note is committed before the first of these, so further files in that folder cost nothing.
"""

import errno
import re
import stat
from collections.abc import AsyncIterator, Callable, Container
from contextlib import asynccontextmanager, suppress

from dfs.client import Client
from dfs.errors import Failure, ignoring
from dfs.files.documents import Documents
from dfs.files.user_files import TOKEN_BYTES, Files, is_errno
from dfs.messages.common import ROOT
from dfs.messages.sessions import GetSessions, Sessions
from dfs.messages.trash import SetKeep
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import Listed
from dfs.runtime import Env

HOUR_NS = 3600 * 10**9
HOURS = 2  # after which no request uses a temporary file any more that it has not written to
NOTED_MAX = 10_000
NOTES = "web-saving"
PAGE = 16  # mostly there is none
_OF_SESSION = re.compile(re.escape(HIDDEN) + rb"-s([0-9a-f]{1,16})-[0-9a-f]{16}")

# Whether a hidden name is abandoned, although no ended session says so.
Judge = Callable[[Listed], bool]


def session_of(name: bytes) -> int | None:
    """Return the session that has made a temporary name; None for other names."""
    found = _OF_SESSION.fullmatch(name)
    return None if found is None else int(found[1], 16)


async def sweep(root: Files, directory: int, judge: Judge = lambda _: False) -> bool:
    """Remove a directory's leftovers. Returns whether no session has a temporary name there."""
    is_clean = True
    async for entry in root.listed(directory, HIDDEN, PAGE):
        is_gone = await remove_if_left(root, directory, entry, judge)
        is_clean = is_clean and (is_gone or session_of(entry.name) is None)
    return is_clean


async def remove_if_left(root: Files, directory: int, entry: Listed, judge: Judge) -> bool:
    """Remove an entry with a hidden name if it is a leftover. Returns whether it was one."""
    session = session_of(entry.name)
    if not judge(entry) and (not session or await _lives(root.client, session, directory)):
        return False
    await remove(root, directory, entry.name)
    return True


async def _lives(client: Client, session: int, directory: int) -> bool:
    """The session is one of shard 0, or with a credential one of the directory's shard."""
    if session == client.session or client.shard:  # such a client cannot ask shard 0
        return True
    for asked in dict.fromkeys((await client.client_in(0), await client.client_of(directory))):
        found = await asked.cluster_call(GetSessions(session - 1), Sessions)
        if found.sessions and found.sessions[0].session == session:
            return True
    return False


async def remove(root: Files, directory: int, name: bytes) -> None:
    """Remove a temporary file or tree. Nothing of it goes to the trash."""
    found = await root.child(directory, name)
    if found is None:
        return
    if not stat.S_ISDIR(found.mode):
        await root.unlink(directory, name)
        return
    with suppress(Failure):  # at worst the trash keeps temporary files
        await root.client.cluster_call(SetKeep(found.inode, 0, ROOT))
    await root.empty(found.inode)
    await root.remove_directory(directory, name)


class Leftovers:
    """The temporary names of one process, and the notes about their folders.

    A command (`is_gateway` False) writes notes only if a web gateway is in use to act on them.
    """

    def __init__(self, env: Env, client: Client, *, is_gateway: bool = True) -> None:
        self._env, self._files = env, Files(env, client, ROOT, lasts=True)
        self._notes, self._is_gateway = Documents(env, client, bool, NOTES), is_gateway
        self._noted: set[str] = set()
        self._trees: set[bytes] = set()  # that are being filled

    async def temporary_name(self, folder: int) -> bytes:
        """Return a name for one request, which is removed if it stays in that folder."""
        await self._note(folder)
        return self._files.temporary_name()

    async def new_name(self, folder: int) -> bytes:
        """Return a hidden name that is removed after `HOURS`, unless an upload uses it."""
        hour = await self._note(folder)
        return _prefix(hour) + self._env.random.token(TOKEN_BYTES).hex().encode()

    @asynccontextmanager
    async def tree(self, folder: int) -> AsyncIterator[bytes]:
        """A context with a temporary name for a tree. What still has it at the end is removed."""
        await self.sweep(folder)  # an earlier attempt may take the space
        await self._files.client.shared.leader.ready()  # the session needs its number
        name = await self.temporary_name(folder)
        self._trees.add(name)
        try:
            yield name
        finally:
            try:
                with self._files.clearing_up(patiently=True):
                    await remove(self._files, folder, name)
                    await self._files.commit()
            finally:
                self._trees.discard(name)

    async def sweep(self, folder: int) -> None:
        """Remove what ended sessions have left in a folder, as far as that can be changed."""
        if self._files.client.rights is not None:  # a credential cannot list sessions
            return
        with ignoring(errno.EPERM, errno.EROFS, errno.ENOENT):
            await sweep(self._files, folder)

    async def _note(self, folder: int) -> int:
        hour = self._env.clock.wall_ns() // HOUR_NS
        note = f"{hour}-{folder}"
        if note not in self._noted and await self._writes_notes():
            await self._notes.add(note, True)
            if len(self._noted) >= NOTED_MAX:
                self._noted.clear()
            self._noted.add(note)
        return hour

    async def _writes_notes(self) -> bool:
        if self._files.client.rights is not None:  # the notes are outside of its volume
            return False
        return self._is_gateway or await self._notes.has_folder()

    async def due(self, now_ns: int) -> list[str]:
        """Return the notes whose hour is long over."""
        last = now_ns // HOUR_NS - HOURS
        return [note for note in await self._notes.names() if int(note.split("-")[0]) <= last]

    async def remove(self, note: str, in_use: Container[bytes]) -> None:
        """Sweep a note's folder. The note goes once nothing can be left there."""
        hour, folder = map(int, note.split("-"))
        idle_ns = self._env.clock.wall_ns() - HOURS * HOUR_NS

        def is_abandoned(entry: Listed) -> bool:
            if session_of(entry.name) in (0, self._files.client.session):  # a clean-up has failed
                return entry.name not in self._trees and entry.attributes.ctime_ns < idle_ns
            return entry.name.startswith(_prefix(hour)) and entry.name not in in_use

        try:
            if not await sweep(self._files, folder, is_abandoned):
                return
        except Failure as failure:
            if is_errno(failure, errno.EPERM, errno.EROFS):  # it cannot be changed for now
                return
            if not is_errno(failure, errno.ENOENT):
                raise
        await self._notes.remove(note)


def _prefix(hour: int) -> bytes:
    return HIDDEN + b"-%d-" % hour
