"""What workloads share: their pace, and which errors a client may be told."""

import errno
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from dfs.client import Client, OpenFile
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeDirectory
from master.state import queries
from tests.simulation.history import Op
from tests.simulation.run_twin import offer
from tests.simulation.stage import Stage

EXPIRES_S = 15.0  # sessions that live shorter than this may expire while a fault lasts
CLEAN_S, BITE_S = 90.0, 2.0
ORPHANS_MAX = 10_000
BLACKOUTS = ("blackout", "brownout", "blackout_in_snapshot", "blackout_in_job")
FULL_DISKS = ("full_chunkserver_disk", "full_disk_in_job")


def sessions_expire(stage: Stage) -> bool:
    """Whether a client may lose its session, and what it had in doubt with it."""
    return stage.plan.sessions_end or stage.plan.knobs.session_ttl_s < EXPIRES_S


def loses_power(stage: Stage) -> bool:
    """Whether all chunkservers may lose their power at once, and with it what was not synced."""
    return any(strike.kind in BLACKOUTS for strike in stage.plan.strikes)


async def pace(stage: Stage, chance: Any, per_second: float) -> None:
    """Wait between two operations."""
    await stage.world.clock.sleep(chance.expovariate(per_second))


async def make_directory(client: Client, parent: int, name: bytes) -> int:
    made = await client.perform(MakeDirectory(parent, name, 0o755, ROOT))
    assert isinstance(made, Attributes)
    return made.inode


async def write_like_a_mount(stage: Stage, file: OpenFile, *writes: tuple[int, bytes]) -> None:
    """Write data at these offsets, in runs wherever the client permits them."""
    while writes:
        answered = offer(file, *writes)
        stage.reach["writes.in_runs"] += answered
        if not answered:
            await file.write(*writes[0])
        writes = writes[answered or 1 :]


async def until_clean(stage: Stage) -> None:
    """Wait until all that nobody needs is gone, as long as the masters take it in small bites.

    A bite of orphans ripens for a second; what dead clients had open waits for their sessions' end.
    """
    await stage.cluster.until_leader()
    count = len(queries.orphans(stage.cluster.leading().tables, ORPHANS_MAX))
    bites = count / stage.plan.knobs.reap_batch
    await stage.cluster.until_clean(CLEAN_S + stage.plan.knobs.session_ttl_s + BITE_S * bites)


@asynccontextmanager
async def recorded(
    stage: Stage, client: str, action: str, *arguments: Any, judged: bool = False
) -> AsyncIterator[Op]:
    """One operation of the history; errors that no client may be told fail the run.

    `judged`: the file system's own answers (ENOENT, ...) are for the caller to judge, or for a
    checker; otherwise there is no reason for any. Where sessions expire
    an operation in doubt ends with ESTALE, where all lose power one with EIO, where a server is
    full one with ENOSPC; its outcome is open.
    """
    try:
        with stage.history.op(client, action, *arguments) as op:
            yield op
    except Failure as failure:
        if not (_is_due(stage, failure) if op.is_open else judged):
            stage.broken("no error reaches a client", f"{op}: {failure!r}", [op])
        stage.reach[f"answer.{failure.code.name.lower()}"] += 1


def _is_due(stage: Stage, failure: Failure) -> bool:
    """Whether a client is rightly told of it."""
    if failure.code is Code.NO_SESSION:
        return sessions_expire(stage)
    if failure.errno == errno.ENOSPC and failure.code is Code.DISK:
        # One server is full, and the only other one that could take the chunk is away, or had to
        # leave it a moment ago.
        return any(strike.kind in FULL_DISKS for strike in stage.plan.strikes)
    return failure.code is Code.DISK and loses_power(stage)
