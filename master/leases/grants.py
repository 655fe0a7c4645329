"""Grants leases to a session that asks for rows, or finds the sessions whose leases conflict."""

from typing import Protocol

from dfs.messages.rows import Changing
from dfs.net.rpc import Connection
from dfs.rules.namespace.snapshot_inodes import is_history
from master.leases.size_recovery import SizeRecovery
from master.leases.table import LeaseTable

# session -> inode -> what that session has to invalidate or commit
Wants = dict[int, dict[int, Changing]]
UNTOLD = 0  # stands for all sessions that have not reported their leases yet


class LeaseSource(Protocol):
    """The part of `master.leases.leases.Leases` that a `LeaseGranter` needs."""

    table: LeaseTable
    size_recovery: SizeRecovery

    def may_own(self) -> bool: ...

    def is_held(self, inode: int) -> bool: ...

    def may_grant(self, session: int, connection: Connection) -> bool: ...

    def has_space(self) -> bool: ...

    def may_be_owned(self, inode: int) -> bool: ...

    def is_busy(self, inode: int, session: int) -> bool: ...

    def taker(self, inode: int) -> int: ...


class LeaseGranter:
    """Grants the leases for one answer.

    `conflicts` collects what has to be recalled from other sessions. The answer can be sent only if
    it is empty.
    """

    def __init__(
        self, leases: LeaseSource, session: int, connection: Connection, missed: dict[int, None]
    ) -> None:
        """`missed`: inodes that do not exist, and whose possible creator has been asked already."""
        self.leases, self.session, self._missed = leases, session, missed
        self._may = leases.may_grant(session, connection)
        self._may_own = leases.may_own()
        self.conflicts: Wants = {}
        # session -> what to ask for as well, if it is asked for anything
        self._besides: dict[int, list[Changing]] = {}

    def owned_by_others(self, inode: int) -> bool:
        """Whether another client may have changed the inode without having committed it."""
        owner = self.leases.table.owner(inode)
        return owner != self.session if owner else self.leases.may_be_owned(inode)

    def miss(self, inode: int) -> None:
        """The inode is not committed. Ask the session that may have created it."""
        creator = self.leases.table.owner(inode) or self.leases.taker(inode)
        if self.leases.may_be_owned(inode):
            self._want(UNTOLD, Changing(inode, read=True))
        elif creator not in (0, self.session) and inode not in self._missed:
            self._missed[inode] = None
            self._want(creator, Changing(inode, read=True))

    def pass_over(self, inode: int) -> None:
        """Note that an unrequested inode is left out because another session owns it.

        It will be recalled if that session is asked for anything else.
        """
        owner = self.leases.table.owner(inode)
        self._besides.setdefault(owner, []).append(Changing(inode, read=True))

    def want_along(self, inode: int) -> None:
        """Note that the session would like to own the inode, but does not need to.

        Others have to invalidate it if they are asked for anything else.
        """
        for holder in self.leases.table.holders(inode):
            if holder != self.session:
                self._besides.setdefault(holder, []).append(Changing(inode, wholly=True))

    def wants(self) -> Wants:
        """All that other sessions are to be asked for.

        A session that has to be asked is also asked for what may be wanted next.
        """
        for session, rows in self.conflicts.items():
            for changing in self._besides.get(session, ()):
                rows.setdefault(changing.inode, changing)
        return self.conflicts

    def grant(self, inode: int, *, own: bool, directory: bool) -> tuple[bool, bool]:
        """Grant a lease if possible.

        Returns whether the session has one now, and whether it owns the inode.
        """
        table, session = self.leases.table, self.session
        own = own and self._may and self._is_ownable(inode)
        if self.leases.size_recovery.is_stuck(inode) and not own:
            return False, False
        if self.owned_by_others(inode):
            self._want(table.owner(inode), Changing(inode, wholly=own, read=not own))
            return False, False
        if not self._may or self.leases.is_busy(inode, self.session):
            return False, False
        others = [holder for holder in table.holders(inode) if holder != session]
        if own and others:
            for holder in others:
                self._want(holder, Changing(inode, wholly=True))
            return False, False
        is_more = not (own or directory or session in table.holders(inode))
        if is_more and not self.leases.has_space():
            return False, False
        own = own or table.owner(inode) == session
        table.grant(session, inode, own=own)
        return True, own

    def grant_along(self, inode: int, *, own: bool) -> tuple[bool, bool]:
        """Like `grant`, but no other session is asked to give anything up."""
        own = own and self._is_ownable(inode)
        if not self.leases.table.holders(inode):
            if (
                not self._may
                or self.leases.is_busy(inode, self.session)
                or not self.leases.has_space()
            ):
                return False, False
            self.leases.table.grant(self.session, inode, own=own)
            return True, own
        alone = all(h == self.session for h in self.leases.table.holders(inode))
        return self.grant(inode, own=own and alone, directory=False)

    def _is_ownable(self, inode: int) -> bool:
        return self._may_own and not is_history(inode) and not self.leases.is_held(inode)

    def _want(self, holder: int, changing: Changing) -> None:
        self.conflicts.setdefault(holder, {})[changing.inode] = changing
