"""Passes new sizes of files on to the mounts that have them open (`dfs.client.file.sizes`).

A client announces what it changes. The leader does that for restores, repairs and a mirror's
rounds.

The leader knows every open file whose client has no lease on it: the client has said so
when it gave the lease back, or has asked before it opened the file.
"""

import stat
from collections.abc import Container
from functools import partial

import trio

from dfs.errors import Code, Failure, first_failure
from dfs.messages.sizes import AnnounceSize, NewSize, SizeTaken
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.namespace.queries import find_inode
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.shared import Shared


class SizeRelay:
    """Answers `AnnounceSize`."""

    def __init__(self, shared: Shared, sessions: LiveSessions, leases: Leases) -> None:
        self._clock, self._limits = shared.env.clock, shared.limits
        self._sessions, self._leases, self._tables = sessions, leases, shared.tables
        leases.announce_sizes = self._announce_own

    def handlers(self) -> Handlers:
        return {AnnounceSize: self._announce}

    async def _announce(self, request: Request) -> SizeTaken:
        """Raises OVERLOADED if a mount is slow or silent. The sender then asks again."""
        message: AnnounceSize = request.message
        with self._clock.move_on_after(self._limits.recall_wait_s):
            await self._leases.until_reported()
            return await self._pass_on(message)
        text = f"a mount that has inode {message.size.inode} open does not answer; ask again"
        raise Failure(Code.OVERLOADED, text)

    async def _announce_own(self, inodes: Container[int] | None) -> None:
        """The leader itself may have changed the sizes of these inodes; None stands for all.

        They must not be busy any more, since a mount may have to ask for their rows.
        """
        for inode in self._sessions.followed():
            found = find_inode(self._tables, inode) if inodes is None or inode in inodes else None
            if found is not None and stat.S_ISREG(found.mode):
                size = NewSize(inode, found.size_bytes, truncated=True)
                await self._pass_on(AnnounceSize(0, size))

    async def _pass_on(self, message: AnnounceSize) -> SizeTaken:
        """Return what the mounts want of the next sizes."""
        answers: dict[int, SizeTaken] = {}

        async def tell(session: int) -> None:
            ask = partial(_ask, message.size, answers, session)
            with self._leases.awaiting(session, ("size", message.size.inode)):
                await self._leases.until_confirmed(session, ask)

        try:
            async with trio.open_nursery() as nursery:
                for session in self._sessions.following(message.size.inode, message.session):
                    nursery.start_soon(tell, session)
        except* Failure as group:
            failure = first_failure(group)
        else:
            return self._summary(message, answers)
        raise failure

    def _summary(self, message: AnnounceSize, answers: dict[int, SizeTaken]) -> SizeTaken:
        wanting = {session: one for session, one in answers.items() if one.wants_more}
        strict = tuple(session for session, one in wanting.items() if not one.may_be_late)
        if strict and message.session:
            now = self._leases.lease_clock.now()
            self._leases.followers.note(message.size.inode, message.session, strict, now)
        return SizeTaken(bool(wanting), may_be_late=not strict)


async def _ask(
    size: NewSize,
    answers: dict[int, SizeTaken],
    session: int,
    connection: Connection,
    timeout_s: float,
) -> bool:
    try:
        answer = (await connection.call(size, timeout_s=timeout_s)).message
    except Failure:  # asked again until it answers, or its leases have ended
        return False
    if isinstance(answer, SizeTaken):
        answers[session] = answer
    return isinstance(answer, SizeTaken)
