"""Waits until started processes work, and reports the last log lines of one that ends early."""

import os
from collections.abc import Awaitable, Callable, Mapping

import trio

from dfs import config
from dfs.client.masters.direct_queries import Answer, ask_all, best_view, leader_among
from dfs.errors import Code, Failure, first_failure
from dfs.local import processes
from dfs.local.launcher import Child
from dfs.local.layout import Member, Root
from dfs.local.state import State
from dfs.messages.cluster import ClusterStatus
from dfs.net.rpc.retry import Backoff
from dfs.runtime import Env

_ASK_TIMEOUT_S = 2.0
_LAST_LINES = 4
_REASON = "dfs: "  # the prefix of the line in which a process says why it ends


class Cluster:
    """Asks the masters until the cluster is complete."""

    def __init__(self, env: Env, settings: config.Client, wanted: State) -> None:
        self._env, self._settings, self._wanted = env, settings, wanted
        self.lacking = "nothing has been asked yet"

    async def ready(self) -> None:
        """Return when every master answers, one leads, and all chunkservers are registered.

        After an upgrade this also waits for the level, unless an older node holds it back.
        """
        backoff = Backoff(self._env, self._settings.rpc)
        while True:
            answers = await ask_all(self._env, self._settings, _ASK_TIMEOUT_S)
            missing = lacking(answers, self._wanted.chunkservers)
            if not missing and not _is_rising(best_view(answers)):
                return
            self.lacking = missing or "the cluster's level is still rising"
            await backoff.wait()


def _is_rising(status: ClusterStatus | None) -> bool:
    return status is not None and status.level < status.release.level and not status.level_awaits


def lacking(answers: list[Answer], chunkservers: int) -> str:
    """Return what is still missing, in a few words, or ""."""
    silent = [answer.address for answer in answers if answer.status is None]
    leader = leader_among(answers)
    if silent:
        return f"the master at {silent[0]} does not answer"
    if leader is None or leader.status is None:
        return "the masters have not elected a leader"
    alive = sum(server.alive for server in leader.status.servers)
    if alive < chunkservers:
        return f"{alive} of {chunkservers} chunkservers are registered"
    return ""


async def until(
    env: Env,
    root: Root,
    children: Mapping[Member, Child],
    ready: Callable[[], Awaitable[None]],
    timeout_s: float,
) -> bool:
    """Wait for `ready`. Returns False if that takes longer than `timeout_s`.

    If a child process ends before, this raises Failure with its last log lines.
    """
    try:
        with env.clock.move_on_after(timeout_s) as scope:
            async with trio.open_nursery() as nursery:
                for member, child in children.items():
                    nursery.start_soon(_fail_when_it_ends, root, member, child)
                await ready()
                nursery.cancel_scope.cancel()
    except* Failure as group:
        raise first_failure(group) from None
    return not scope.cancelled_caught


async def _fail_when_it_ends(root: Root, member: Member, child: Child) -> None:
    descriptor = os.pidfd_open(child.pid)
    try:
        await trio.lowlevel.wait_readable(descriptor)
    finally:
        os.close(descriptor)
    log = root.log(member)
    lines = processes.last_lines(log, _LAST_LINES)
    if lines and lines[-1].startswith(_REASON):
        lines = [lines[-1].removeprefix(_REASON)]
    words = " | ".join(lines) or "it said nothing"
    text = f"{member.name} ended with exit code {child.wait()}: {words} (see {log})"
    raise Failure(Code.UNAVAILABLE, text)
