"""`dfs status`: shows whether the data is safe, why not, and what is being done about it."""

import os
import sys
from collections.abc import Sequence
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import click
import trio

from dfs.admin import chunkservers, durability, reserves
from dfs.admin.health.findings import Health, State
from dfs.admin.health.shard_health import ByShard, ask_shards, judge_shard, judge_shards
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import status_screen
from dfs.cli.target import Target, cluster_options, shard_filter
from dfs.client.masters.direct_queries import (
    Answer,
    ask_patiently,
    credential_refusal,
    leader_among,
)
from dfs.net.rpc.wrong_cluster import difference
from dfs.runtime.real import RealEnv

ASK_TIMEOUT_S = 3.0


@click.command("status")
@shard_filter
@cluster_options
@click.option("--check", is_flag=True, help="Exit code 1 unless all is safe; for scripts.")
@click.option("--digest", is_flag=True, help="Each master's hash of the whole state (slow).")
@click.option("--json", "as_json", is_flag=True, help="As JSON; with --watch a line per change.")
@click.option("--watch", "watching", is_flag=True, help="Look again and again, until Ctrl-C.")
@click.option(
    "--notify",
    metavar="URL",
    help="With --watch: notify this webhook when the state changes. @FILE: the URL is in FILE.",
)
@click.option(
    "--remember",
    metavar="FILE",
    help="With --notify: store what was sent last, so that a restart does not send it again.",
)
def command(
    target: Target,
    check: bool,
    digest: bool,
    as_json: bool,
    watching: bool,
    notify: str | None,
    remember: str | None,
) -> int:
    """Show whether the data is safe, why not, and what is being done about it.

    SAFE: nothing lacks, names and data can be written, and schedules run. DEGRADED: all data can be
    read, but something else is wrong.
    ENDANGERED: some data has its last copy left, or cannot be read now. UNAVAILABLE: no master
    leads. With several shards the worst state counts, and --shard shows the servers of one.

    Every master is asked by itself, so this works without a leader too. Exit code 0 when a leader
    answers, 3 when none does; with --check 1 when the state is not safe.
    """
    _refuse_mixtures(watching, notify, remember, check or digest)
    target = replace(target, is_direct=True)
    if watching:
        from dfs.cli.operators import watch

        env = RealEnv("watch")
        if target.shard is not None:
            raise click.UsageError("--watch looks at all shards")
        return watch.run(env, target.settings, notify or "", remember or "", as_json=as_json)
    settings = target.settings()
    timeout_s = target.timeout_s if digest else min(ASK_TIMEOUT_S, target.timeout_s)
    env = RealEnv("cli")
    ask = partial(ask_patiently, env, timeout_s=timeout_s, digest=digest)
    by_shard: ByShard
    if target.shard is None:
        by_shard = trio.run(ask_shards, ask, settings)
    else:
        by_shard = {target.shard: trio.run(ask, settings)}
    answers = by_shard[settings.shard]
    if not as_json and (refusal := credential_refusal(answers)):
        raise refusal
    _point_out_other_names(settings.cluster, answers)
    health = judge_shards(by_shard)
    if as_json:
        output.emit_json(_with_shards(settings.cluster, by_shard, health))
    else:
        colour = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
        now_ns = env.clock.wall_ns()
        output.lines(
            status_screen.of_shards(settings.cluster, by_shard, health, now_ns, colour=colour)
        )
    return exit_code(health, check=check)


def _refuse_mixtures(watching: bool, notify: str | None, remember: str | None, once: bool) -> None:
    if watching and once:
        raise click.UsageError("--check and --digest look once, --watch does not end")
    if notify is not None and not watching:
        raise click.UsageError("--notify goes with --watch")
    if remember is not None and notify is None:
        raise click.UsageError("--remember goes with --notify")


def _point_out_other_names(configured: str, answers: Sequence[Answer]) -> None:
    for answer in answers:
        name = answer.status.cluster if answer.status else configured
        if text := difference(f"the master at {answer.address}", name, configured):
            output.remark(f"warning: {text}")


def exit_code(health: Health, *, check: bool) -> Exit:
    """Return whether the status could be determined or, with `check`, whether it is good."""
    if health.state is State.UNAVAILABLE or not health.is_seen:
        return Exit.UNREACHABLE
    return Exit.FAILURE if check and health.state is not State.SAFE else Exit.OK


def _with_shards(cluster: str, by_shard: ByShard, health: Health) -> dict[str, Any]:
    """With several shards, `shards` has the same for each, and servers and space are shard 0's."""
    made = as_dict(cluster, next(iter(by_shard.values())), health)
    if len(by_shard) > 1:
        made["durability"] = durability.of_shards(by_shard.values())
        made["shards"] = [
            {"shard": number, **as_dict(cluster, answers, judge_shard(answers))}
            for number, answers in by_shard.items()
        ]
    return made


def as_dict(cluster: str, answers: Sequence[Answer], health: Health) -> dict[str, Any]:
    """Return the data for `--json`: the health, the leader's view, and each master's own view."""
    leader = leader_among(answers)
    view = leader.status if leader else None
    repair = leader.repair if leader else None
    servers = chunkservers.joined(view, repair) if view else ()
    survival = reserves.survival(view) if view and health.state < State.ENDANGERED else None
    return {
        "cluster": cluster,
        "state": health.state.word,
        "problems": [problem.as_dict() for problem in health.problems],
        "notes": [note.as_dict() for note in health.notes],
        "survives": asdict(survival) if survival else None,
        "space": asdict(reserves.space(view)) if view else None,
        "durability": durability.of_shards([answers]),
        "leader": view,
        "repair": repair,
        "chunkservers": [chunkservers.as_dict(server) for server in servers],
        "masters": [
            {
                "address": answer.address,
                "leader": answer is leader,
                "role": role,
                "problem": answer.problem,
                "version": answer.status.release.version if answer.status else None,
                "status": answer.status,
            }
            for answer, role in zip(answers, status_screen.roles(answers), strict=True)
        ],
    }
