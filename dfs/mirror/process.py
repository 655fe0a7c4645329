"""Runs one site's end of the link: serves the other site, pulls from it, and reports to the leader.

A problem is logged once, stands in `dfs status` while it lasts, and changes nothing. The process
ends only for a mistake at its start.
"""

import logging
import os
from dataclasses import dataclass, field
from functools import partial

import trio
from msgspec.structs import replace

from dfs import config
from dfs.client import Client, open_client
from dfs.config.key_file import Keyring, refuse_credential
from dfs.errors import Code, Failure, printable
from dfs.messages.mirror import GetMirror, LinkReport, MirrorStatus, Role
from dfs.mirror.link import Link, check_release, endpoint_of
from dfs.mirror.protocol import Greeting, Hello
from dfs.mirror.pulling import Puller
from dfs.mirror.serving import Serving
from dfs.mirror.space import SpaceKeeper
from dfs.net.rpc import serve
from dfs.rules.levels import OURS
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

log = logging.getLogger(__name__)

REPORT_S, GREET_S = 2.0, 5.0
AGAIN_S, AFTER_NONSENSE_S = 2.0, 60.0
PROBLEM_MAX = 500  # characters of the other site's text


@dataclass(frozen=True)
class Wanted:
    """The options of `dfs mirror run`. `limit` is in bytes a second; 0: none."""

    listen: str
    peer: str
    key: bytes | Keyring = field(repr=False)
    limit: int = 0


async def run(
    env: Env,
    settings: config.Client,
    wanted: Wanted,
    stop: trio.Event,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run until `stop` is set. `task_status` gets the address. Raises Failure."""
    endpoint = endpoint_of(env, wanted.key, settings.rpc, settings.shard)
    description = f"mirror link, pid {os.getpid()}, {wanted.listen}"
    refuse_credential(settings.key_file, "the link to a mirror")
    async with open_client(env, settings, description) as client, trio.open_nursery() as nursery:
        try:
            listening = partial(serve, endpoint, wanted.listen, Serving(client).handlers())
            address: str = await nursery.start(listening)
        except OSError as error:
            raise Failure(Code.CONFIG, f"{error.strerror}: give another --listen") from None
        end = LinkEnd(client, Link(endpoint, nursery, wanted.peer, wanted.limit))
        for work in (end.greet, end.report, end.pull):
            nursery.start_soon(work)
        log.info("%s: serving on %s; the other site is %s", env.name, address, wanted.peer)
        task_status.started(address)
        await stop.wait()
        nursery.cancel_scope.cancel()


class LinkEnd:
    """The three loops of the process."""

    def __init__(self, client: Client, link: Link) -> None:
        self._env, self._leader, self._link = client.shared.env, client.shared.leader, link
        self._puller = Puller(client.shared, link, SpaceKeeper(client))
        self._peer: Greeting | None = None
        self._link_problem = self._pull_problem = self._logged = ""
        self._step = trio.CancelScope()
        self._changed = Broadcast()  # the role here or there, perhaps

    async def greet(self) -> None:
        """Ask the other site for its role, again and again."""
        while True:
            try:
                peer = await self._link.ask(Hello(OURS), Greeting, is_limited=False)
                check_release(peer.release)
                own = (await self._leader.call(GetMirror(), MirrorStatus)).site
                if peer.site == own.id != 0:
                    raise Failure(Code.CONFIG, f"{self._link.peer} is this site: correct --peer")
                self._peer, self._link_problem = peer, ""
                self._changed.notify_all()
            except Failure as failure:
                self._peer, self._link_problem = None, failure.message
            await self._env.clock.sleep(GREET_S)

    async def report(self) -> None:
        """Tell the leader how things are, and stop pulling when it says so."""
        while True:
            report = self._report()
            if report.problem != self._logged:
                level = logging.WARNING if report.problem else logging.INFO
                log.log(level, "%s: %s", self._env.name, report.problem or "the link works")
                self._logged = report.problem
            try:
                if _pulls(await self._leader.call(report, MirrorStatus)):
                    self._changed.notify_all()
                else:
                    self._step.cancel()
                    self._pull_problem = ""
            except Failure as failure:
                self._pull_problem = f"this site's leader: {failure.message}"
            await self._env.clock.sleep(REPORT_S)

    def _report(self) -> LinkReport:
        peer, transfer = self._peer, self._puller.transfer
        problem = (
            self._link_problem or (transfer and transfer.extents.problem) or self._pull_problem
        )
        role, lag_s = (peer.role, peer.lag_s) if peer else (None, 0.0)
        theirs = printable(peer.problem[:PROBLEM_MAX]) if peer else ""
        report = LinkReport(
            peer=self._link.peer,
            problem=problem,
            peer_role=role,
            peer_lag_s=lag_s,
            pending_bytes=transfer.extents.pending_bytes if transfer else 0,
            copied_bytes=transfer.copied_bytes if transfer else 0,
            peer_problem=theirs,
        )
        if peer is None:
            return report
        return replace(
            report,
            peer_is_paused=peer.is_paused,
            peer_has_copy=peer.has_copy,
            peer_lost_chunks=peer.lost_chunks,
        )

    async def pull(self) -> None:
        """Take a mirror's steps, while this is one and the other site answers."""
        refused = 0  # the last round whose refusal was waited out
        while True:
            with trio.CancelScope() as self._step:
                try:
                    status = await self._leader.call(GetMirror(), MirrorStatus)
                    site = status.site
                    if not _pulls(status) or self._peer is None:
                        await self._changed.wait()
                    elif site.refusal and site.round is None and refused != site.rounds:
                        refused = site.rounds
                        raise Failure(Code.BAD_MESSAGE, site.refusal)
                    else:
                        await self._puller.step(status)
                        self._pull_problem = site.refusal or self._puller.problem
                except Failure as failure:
                    self._pull_problem = failure.message
                    is_nonsense = failure.code is Code.BAD_MESSAGE
                    await self._env.clock.sleep(AFTER_NONSENSE_S if is_nonsense else AGAIN_S)


def _pulls(status: MirrorStatus) -> bool:
    return status.site.role == Role.MIRROR and not status.site.is_paused
