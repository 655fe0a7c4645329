"""The users and groups that this machine knows, from passwd, LDAP or whatever NSS asks.

Results are cached for a minute. Look-ups run in a thread, since they may block.
"""

import grp
import os
import pwd
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from dfs.runtime import Env

KEPT, KEPT_S = 10_000, 60.0


@dataclass(frozen=True, slots=True)
class User:
    """A user of the machine. `groups` lacks `gid`."""

    uid: int
    name: str
    gid: int
    groups: tuple[int, ...]


class Machine:
    """Looks up system users. `rules`: its names and groups count instead of the accounts' own."""

    def __init__(self, env: Env, *, rules: bool = False) -> None:
        self._env, self.rules = env, rules
        self._known: dict[tuple[object, int | str], tuple[float, Any]] = {}

    async def user(self, who: int | str) -> User | None:
        """Return the user with that uid or name, or None."""
        return await self._ask(_user, who)

    async def group(self, which: int | str) -> tuple[int, str] | None:
        """Return gid and name of the group with that gid or name, or None."""
        return await self._ask(_group, which)

    async def _ask[T](self, find: Callable[[int | str], T], key: int | str) -> T:
        now_s = self._env.clock.monotonic()
        until_s, kept = self._known.get((find, key), (now_s, None))
        if until_s > now_s:
            found: T = kept
            return found
        found = await self._env.run_blocking(lambda: find(key), "nss")
        if len(self._known) >= KEPT:
            self._known.clear()
        self._known[find, key] = now_s + KEPT_S, found
        return found


def _user(who: int | str) -> User | None:
    try:
        found = pwd.getpwuid(who) if isinstance(who, int) else pwd.getpwnam(who)
    except KeyError, ValueError, OverflowError:
        return None
    groups = sorted(set(os.getgrouplist(found.pw_name, found.pw_gid)) - {found.pw_gid})
    return User(found.pw_uid, found.pw_name, found.pw_gid, tuple(groups))


def _group(which: int | str) -> tuple[int, str] | None:
    try:
        found = grp.getgrgid(which) if isinstance(which, int) else grp.getgrnam(which)
    except KeyError, ValueError, OverflowError:
        return None
    return found.gr_gid, found.gr_name
