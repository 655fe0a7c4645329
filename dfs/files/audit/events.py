"""Sends a gateway's events to the leader, before their request is answered.

Strangers can cause refusals without end, and would fill the queue. So only `REFUSALS_PER_S` of them
are sent, and the next one says how many were left out.

An event goes to the shard of its file. If that is away, shard 0 records it without a path.
"""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import groupby

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.origin import Origin, current, working_for
from dfs.client.shards.isolation import unless_away
from dfs.errors import Failure
from dfs.messages.audit import EVENTS_MAX, Event, RecordEvents
from dfs.rules.namespace.shard_inodes import shard_of

log = logging.getLogger(__name__)

REFUSALS_PER_S = 20
REFUSALS = ("refused", "login-failed")


class EventSender:
    """The events of one gateway, which records name as `via`."""

    def __init__(self, client: Client, via: str) -> None:
        self._client, self._env, self._via = client, client.shared.env, via
        self._second = self._refusals = self._left_out = 0

    def origin_of(self, address: str) -> Origin | None:
        """Return the origin for a request; None while the trail is off."""
        audits = self._client.shared.sessions.audits
        return Origin(address, audits > 1) if audits else None

    @asynccontextmanager
    async def recording(self, address: str, uid: int) -> AsyncIterator[None]:
        """A context for work that is done for a person outside of a request."""
        origin = self.origin_of(address)
        if origin is not None:
            origin.uid = uid
        with working_for(origin):
            try:
                yield
            finally:
                await self.flush()

    async def flush(self, *, at_least: int = 1) -> None:
        """Send what the running task has noted so far, if these are that many events."""
        origin = current()
        if origin is not None and len(origin.events) >= at_least:
            await self.send(origin)
            origin.events.clear()

    async def send(self, origin: Origin) -> None:
        """Send what a request has noted. If that fails, the log has it."""
        events = list[Event]()
        for action, inode, name, detail in origin.events:
            if action in REFUSALS and not self._admits_refusal():
                continue
            if action in REFUSALS and self._left_out:
                detail, self._left_out = f"{detail}; {self._left_out} more are not recorded", 0
            events.append(Event(origin.uid, action, origin.address, inode, name, detail))
        for shard, neighbours in groupby(events, lambda one: shard_of(one.inode)):
            own = list(neighbours)
            sending = partial(self._send_to, shard, own)
            if await unless_away(self._client, own[0].inode, sending, instead=True):
                await self._send_to(0, [_without_file(one) for one in own])

    async def _send_to(self, shard: int, events: list[Event]) -> None:
        for start in range(0, len(events), EVENTS_MAX):
            some = tuple(events[start : start + EVENTS_MAX])
            try:
                client = await self._client.client_in(shard)
                await client.cluster_call(RecordEvents(self._env.random.token(8), self._via, some))
            except Failure as failure:
                if shard:
                    raise
                text = "%s: the audit trail may lack %r: %s"
                log.warning(text, self._env.name, some, failure.message)

    def _admits_refusal(self) -> bool:
        if (second := int(self._env.clock.monotonic())) != self._second:
            self._second, self._refusals = second, 0
        self._refusals += 1
        self._left_out += self._refusals > REFUSALS_PER_S
        return self._refusals <= REFUSALS_PER_S


def _without_file(event: Event) -> Event:
    file = f"inode {event.inode} of shard {shard_of(event.inode)}"
    return replace(event, inode=0, name=b"", detail=f"{file}; {event.detail}".removesuffix("; "))
