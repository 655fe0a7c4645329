"""Elects one gateway for background work that only one has to do.

A document names this gateway, and until when it has the task. The others read the document
regularly. One that finds the time expired enters itself. If two gateways worked at the same time,
the only harm would be double work.
"""

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env


class Holder(msgspec.Struct):
    """The gateway that has the task."""

    gateway: str
    until_ns: int
    done_ns: int = 0  # when periodic work was last done


class Turn:
    """One gateway's part in one kind of work.

    It has the task for `term_s`, unless it renews that.
    """

    def __init__(self, env: Env, documents: Documents[Holder], name: str, term_s: float) -> None:
        self._env, self._documents, self._name = env, documents, name
        self._term_ns = int(term_s * 1e9)
        self._me = env.random.token(8).hex()

    @classmethod
    def of(cls, env: Env, client: Client, name: str, term_s: float) -> Turn:
        """Return the turn whose document is `turns/NAME`."""
        return cls(env, Documents(env, client, Holder, "turns"), name, term_s)

    async def take(self) -> bool:
        """Take or renew the task. Returns whether this gateway has it."""
        now_ns = self._env.clock.wall_ns()
        found = await self._documents.read(self._name)
        if found is None:
            return await self._documents.add(self._name, Holder(self._me, now_ns + self._term_ns))
        if found.gateway != self._me and found.until_ns > now_ns:
            return False
        if found.gateway == self._me and found.until_ns > now_ns + self._term_ns // 2:
            return True

        def take(holder: Holder) -> Holder:
            if holder.gateway != self._me and holder.until_ns > now_ns:
                return holder
            until_ns = now_ns + self._term_ns
            return msgspec.structs.replace(holder, gateway=self._me, until_ns=until_ns)

        taken = await self._documents.change(self._name, take)
        return taken is not None and taken.gateway == self._me

    async def end(self) -> None:
        """Remove the document of work that is over for good."""
        await self._documents.remove(self._name)

    async def done_ns(self) -> int:
        """When the work was last done by any gateway; 0 for never."""
        found = await self._documents.read(self._name)
        return 0 if found is None else found.done_ns

    async def done(self) -> None:
        """Note that the work has just been done."""
        now_ns = self._env.clock.wall_ns()
        await self._documents.change(
            self._name, lambda holder: msgspec.structs.replace(holder, done_ns=now_ns)
        )
