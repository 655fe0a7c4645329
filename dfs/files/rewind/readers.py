"""Compares who can read a file under two sets of permissions. Pure.

A file is read through *gates*: its own permissions, and those of each folder above it. The cluster
does not know who is in which group, so every membership counts as possible. Only an owner is taken
to be in the group of what they own. An owner passes their gate, since they can change its mode.
"""

import stat
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from dfs.messages.common import Credentials
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import EXECUTE, READ, Owned, may

NOBODY = -2  # a uid or gid that no gate names


class Gate(NamedTuple):
    mode: int
    uid: int
    gid: int
    acl: bytes

    @classmethod
    def of(cls, file: Owned) -> Gate:
        return cls(file.mode, file.uid, file.gid, file.acl)

    @property
    def want(self) -> int:
        return EXECUTE if stat.S_ISDIR(self.mode) else READ

    def admits(self, user: Credentials) -> bool:
        return user.uid == self.uid or may(self, user, self.want)

    def named(self, tag: int) -> list[int]:
        """Return the users or the groups that it treats specially."""
        own = self.uid if tag == acls.USER else self.gid
        entries = acls.parse(self.acl) if self.mode & stat.S_IRWXG else ()  # as Linux does
        return [own, *(entry.id for entry in entries if entry.tag == tag)]


Gates = tuple[Gate, ...]


def behind(gates: Gates, *files: Owned) -> Gates:
    """Add the gates of these files or folders, unless they keep nobody else out."""
    for gate in map(Gate.of, files):
        for_all = gate.want << 3 | gate.want
        if (gate.acl or gate.mode & for_all != for_all) and gate not in gates:
            gates = (*gates, gate)
    return gates


class Readers:
    """Remembers its answers, since most files have the same gates. `known` may read anyway."""

    def __init__(self, known: int) -> None:
        self._known = 0, known
        self._answers: dict[tuple[Gates, Gates], bool] = {}

    def are_more(self, after: Gates, *, than: Gates) -> bool:
        """Whether somebody passes all gates of `after`, but not all of `than`."""
        lost = tuple(gate for gate in than if gate not in after)
        if lost and (after, lost) not in self._answers:
            self._answers[after, lost] = any(
                all(gate.admits(user) for gate in after) and not _passes(user, lost)
                for user in self._users(after, lost)
            )
        return bool(lost) and self._answers[after, lost]

    def _users(self, after: Gates, lost: Gates) -> Iterator[Credentials]:
        uids = _distinct(gate.named(acls.USER) for gate in (*after, *lost))
        gids = _distinct(gate.named(acls.GROUP) for gate in (*after, *lost))
        for uid in (one for one in (NOBODY, *uids) if one not in self._known):
            own = tuple(gate.gid for gate in (*after, *lost) if gate.uid == uid)
            for gate in lost:
                # It keeps users out by their uid, for being in none of its groups, or for being
                # in none of those that it admits.
                named = gate.named(acls.GROUP)
                admitted = [gid for gid in named if gate.admits(Credentials(NOBODY, gid))]
                for excluded in ([], named, admitted):
                    groups = tuple(gid for gid in gids if gid not in excluded)
                    yield _in_most_groups(uid, own, groups, passing=after)


def _passes(user: Credentials, gates: Gates) -> bool:
    return all(gate.admits(user) for gate in gates)


def _in_most_groups(
    uid: int, own: tuple[int, ...], groups: tuple[int, ...], *, passing: Gates
) -> Credentials:
    """Return the user who is in as many of these groups as is possible for passing the gates.

    A gate that refuses a user admits none of their groups. So only leaving those can help.
    """
    while True:
        user = Credentials(uid, NOBODY, own + groups)
        closed = _distinct(gate.named(acls.GROUP) for gate in passing if not gate.admits(user))
        fewer = tuple(gid for gid in groups if gid not in closed)
        if fewer == groups:
            return user
        groups = fewer


def _distinct(lists: Iterable[list[int]]) -> tuple[int, ...]:
    return tuple(dict.fromkeys(number for numbers in lists for number in numbers))
