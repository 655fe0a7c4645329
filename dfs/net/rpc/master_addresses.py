"""The addresses at which a process looks for the leader. They change while the process runs.

Masters are added and removed, and one day all those in a process's configuration may be gone. So
clients and chunkservers ask each leader that they find for the present members. They try these and
the addresses in their configuration in turn. The configuration is read at each use, so an operator
can give running processes the new addresses before all masters move there. Then every second
attempt is at a new one: each old one may cost the whole time for connecting, and sessions end soon.
"""

from itertools import chain, zip_longest

from dfs.config import Chunkserver, Client


class KnownMasters:
    """The members that the leader named last, and the configured addresses. Never empty."""

    def __init__(self, config: Client | Chunkserver) -> None:
        self._config = config
        self._members: tuple[str, ...] = ()

    @property
    def all(self) -> tuple[str, ...]:
        """All addresses, in the order in which to try them."""
        others = [a for a in self._config.masters if a not in self._members]
        return tuple(filter(None, chain.from_iterable(zip_longest(self._members, others))))

    def learn(self, members: tuple[str, ...]) -> bool:
        """Store the members that the leader named. Returns whether anything is new."""
        before = set(self.all)
        self._members = members
        return set(self.all) != before

    def after(self, address: str) -> str:
        """Return the address to try after that one."""
        known = self.all
        at = known.index(address) if address in known else -1
        return known[(at + 1) % len(known)]
