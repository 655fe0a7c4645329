"""Removes the sessions, tokens and shares that can never be used again. One gateway does this.

Requests only ignore such records, and remove some when their person makes a new one. Without this
job the others would stay, and those of files that are gone would fill a person's limit of shares.

Expired tokens and shares stay for `EXPIRED_NS`. So their owner sees why a script has stopped. Their
age disregards clock jumps (`SteadyTime`). A gateway whose own clock is ahead of the cluster's time
leaves the job to the others.
"""

from functools import partial

from dfs.client import Client, snapshots
from dfs.client.shards.isolation import unless_away
from dfs.files.identities import IdentityFinder
from dfs.gateway.accounts.sessions import Sessions
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.common.election import Turn
from dfs.gateway.common.steady_time import SteadyTime
from dfs.rules.namespace.saves import GAP_NS
from dfs.tasks.periodic import Periodic

NAME = "expired-records"
EVERY_S = 3600.0
EXPIRED_NS = 30 * 86_400 * 10**9
AHEAD_MAX_NS = 60 * 10**9


class ExpiredRecords:
    """`anchors` are those of comments."""

    def __init__(self, client: Client, sessions: Sessions, shares: Shares, anchors: Shares) -> None:
        env = client.env
        self._client, self._sessions = client, sessions
        self._shares, self._anchors = shares, anchors
        self._identities = IdentityFinder(client)
        self._turn = Turn.of(env, client, NAME, 3 * EVERY_S)
        self.job = Periodic(env, NAME, self._remove_in_turn, lambda: env.clock.about(EVERY_S))

    async def _remove_in_turn(self) -> None:
        ahead_ns = self._client.env.clock.wall_ns() - self._client.now_ns()
        if ahead_ns <= AHEAD_MAX_NS and await self._turn.take():
            await self.remove()

    async def remove(self) -> None:
        before_ns = await SteadyTime(self._client).now_ns() - EXPIRED_NS
        await self._remove_sessions()
        await self._remove_tokens(before_ns)
        await self._shares.remove_expired(before_ns)
        await self._remove_shares_of_lost_files()
        for shares in (self._shares, self._anchors):
            await shares.remove_empty_lists()

    async def _remove_sessions(self) -> None:
        uids = {one.uid: None async for _, one in self._sessions.documents.each()}
        for uid in uids:
            await self._sessions.of(uid)  # which removes those that have ended

    async def _remove_tokens(self, before_ns: int) -> None:
        tokens = self._shares.tokens
        async for name, token in tokens.documents.each():
            if 0 < token.expires_ns < before_ns or not await tokens.line(name):
                await tokens.documents.remove(name)

    async def _remove_shares_of_lost_files(self) -> None:
        async for share in self._shares.each():
            if not share.identity:
                continue
            asking = partial(is_gone_for_good, self._client, self._identities, self._shares, share)
            if await unless_away(self._client, share.identity, asking, instead=False):
                await self._shares.remove(share)


async def is_gone_for_good(
    client: Client, identities: IdentityFinder, shares: Shares, share: Share
) -> bool:
    """Whether neither the trash nor a snapshot can bring back the file with a share's identity.

    One call notes in the share since when the file is missing, and a later one decides.
    """
    now_ns = client.now_ns()
    exists = bool(await identities.holder_of(share.identity))
    if exists != share.has_name:
        since_ns = await shares.began_ns(share)
        await shares.update(share, has_name=exists, seen_ns=now_ns, since_ns=since_ns)
        return False
    if exists or now_ns < share.seen_ns + GAP_NS:  # it may be in the middle of a save
        return False
    kept = (await snapshots.listed(await client.client_of(share.identity))).snapshots
    return all(snapshot.taken_ns > share.seen_ns for snapshot in kept)
