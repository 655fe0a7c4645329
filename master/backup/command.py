"""`dfs meta`: makes dumps of the metadata, and loads them.

`dump`, `dumps` and `recovered` talk to running masters. `load`, `check` and `dump --offline`
work on files of this machine and need no running master. `dfs master recover` recovers the cluster
from one surviving master. docs/operate/backup.md says when to use which.
"""

import os
from collections.abc import Awaitable, Callable
from dataclasses import replace

import click
import trio

from dfs.admin import shards
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.target import (
    ASK_S,
    Target,
    cluster_options,
    each_shard_options,
    shard_filter,
    shard_options,
)
from dfs.client.masters.direct_queries import cluster_view
from dfs.config import Master
from dfs.config import load as load_config
from dfs.errors import Failure
from dfs.messages.recovery import RecoveryStatus
from dfs.runtime import Env
from dfs.runtime.real import RealEnv
from master.backup import actions, changes, refounding

STDOUT = "-"

_without_changes_option = click.option(
    "--without-changes", is_flag=True, help="The dump's own state, though later changes are saved."
)


@click.group()
def meta() -> None:
    """Dump, check and load the cluster's metadata."""


@meta.command()
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--offline", metavar="MASTER.TOML", help="Of this stopped master's data directory.")
@click.option("--master", metavar="HOST:PORT", help="Of this running master, not of the leader.")
@click.option("--name", metavar="NAME", help="Fetch this one (see `dfs meta dumps`).")
@_without_changes_option
@shard_filter
@cluster_options
def dump(
    target: Target,
    file: str,
    offline: str | None,
    master: str | None,
    name: str | None,
    without_changes: bool,
) -> int:
    """Write the whole metadata, of one moment, to FILE (- for standard output).

    The leader, or the master named, makes a dump and verifies it; then it is copied here and
    verified again. Without a leader the master that is furthest is asked.

    With several shards, FILE gets shard 0, and FILE.shard-N each further one.
    """
    _require_regular(file)
    if offline and (master or name):
        raise click.UsageError("--offline needs no running master.")
    if offline:
        config = load_config(Master, offline)
        _print_progress(_run(lambda env: actions.dump_offline(env, config, file)))
        return Exit.OK

    def dump_shard(shard: int | None, path: str) -> None:
        _require_regular(path)
        settings = replace(target, shard=shard, is_direct=True).settings()
        wanted = master or "", name or "", _print_progress, without_changes
        fetch = actions.Fetch(settings, target.timeout_s, *wanted)
        _print_progress(_run(lambda env: actions.dump_online(env, fetch, path)))

    others = _further_shards(target, master) if target.shard is None else []
    if others and (master or name or file == STDOUT):
        text = f"The cluster has {len(others) + 1} shards, and this would save only one"
        raise click.UsageError(f"{text}: run it for each, with --shard.")
    dump_shard(target.shard, file)
    for shard in others:
        try:
            dump_shard(shard, f"{file}.shard-{shard}")
        except Failure as failure:
            output.fall_short(f"shard {shard} is not saved: {failure.message}")
    return Exit.OK


def _require_regular(file: str) -> None:
    if file != STDOUT and os.path.exists(file) and not os.path.isfile(file):
        raise click.UsageError(f"{file} is no regular file, where a dump could be verified.")


def _further_shards(target: Target, master: str | None) -> list[int]:
    """Raises Failure if no master tells them, since the backup might lack some."""
    settings = target.settings()
    settings = replace(settings, masters=(master,)) if master else settings
    view = _run(lambda env: cluster_view(env, settings, min(ASK_S, target.timeout_s)))
    return [shard.number for shard in shards.others_in(view).shards]


@meta.command()
@click.argument("file", type=click.Path(dir_okay=False), required=False)
@click.option("--offline", metavar="MASTER.TOML", help="The state of this stopped master instead.")
@_without_changes_option
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
def check(file: str | None, offline: str | None, without_changes: bool, as_json: bool) -> int:
    """Read the dump FILE, or a master's state, from beginning to end and verify all of it.

    That covers the same files beside it as `dfs meta load` would read.
    """
    if (file is None) == (offline is None):
        raise click.UsageError("Give a FILE, or --offline MASTER.TOML.")
    if offline is not None:
        config = load_config(Master, offline)
        file = config.data_dir
        facts = _run(lambda env: actions.check_offline(env, config))
    else:
        file = str(file) if without_changes else _with_changes(str(file))
        facts = _run(lambda env: actions.check(env, file))
    output.result(facts, actions.described(file, facts), as_json)
    return Exit.OK


@meta.command()
@click.argument("file", type=click.Path(dir_okay=False))
@click.option("--config", "config_path", required=True, help="The new master's TOML file.")
@_without_changes_option
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def load(file: str, config_path: str, without_changes: bool, yes: bool) -> int:
    """Found a new group of masters with the state of the dump FILE.

    For a cluster whose masters are all gone. Works in the empty data directory of a master that
    does not run; that master is then the only member of the group, and `dfs master add` brings it
    to more. What was changed after the dump was made is lost. Nothing is changed when the dump
    turns out to be damaged. Afterwards see `dfs meta recovered`.

    The files of changes (*.changes) that lie beside the dump are loaded, too. To stop at one of
    them, give that as FILE.
    """
    config = load_config(Master, config_path)
    file = file if without_changes else _with_changes(file)
    _confirm(
        yes,
        f"Master {config.id} in {config.data_dir} becomes a new group of masters of cluster "
        f"{config.cluster!r}, with the state of {file}. Masters of the old group will be refused "
        "from then on. Go on?",
    )
    founded = _run(lambda env: refounding.load(env, config, file))
    _print_progress(
        f"loaded the state at {founded.applied}: {founded.inodes} inodes, {founded.chunks} chunks"
    )
    _print_progress(_NEXT.format(config=config_path))
    return Exit.OK


def _with_changes(file: str) -> str:
    """Return the last file of changes beside a dump, or else the file itself."""
    return changes.newest_after(RealEnv("meta").disk, file) or file


_NEXT = """next:
  dfs master run --config {config}      start it; the chunkservers come by themselves
  dfs meta recovered                    see what they have, then end the recovery
  dfs master add ID ADDRESS             more masters, each on an empty data directory"""


@meta.command()
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
@each_shard_options
def dumps(target: Target, as_json: bool) -> int:
    """List the dumps that each master keeps, with their sizes.

    Exit code 4 when some master could not be asked, or has one that cannot be used.
    """
    settings = target.settings()
    found = _run(lambda env: actions.snapshots(env, settings, min(3.0, target.timeout_s)))
    output.result(found, actions.listed(found), as_json)
    return Exit.PARTIAL if any(map(actions.has_problem, found)) else Exit.OK


@meta.command()
@click.option("-y", "--yes", is_flag=True, help="End the recovery without asking.")
@click.option("--show", is_flag=True, help="Only show the progress.")
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
@shard_options
def recovered(target: Target, yes: bool, show: bool, as_json: bool) -> int:
    """Show what the chunkservers have after a load or a recovery, and end it.

    From then on the cluster can be changed again, and replicas of chunks that the metadata does not
    know are deleted after their grace period: so every chunkserver should have reported.
    """
    settings, timeout_s = target.settings(), target.timeout_s

    def ask(finish: bool) -> RecoveryStatus:
        return _run(lambda env: actions.recovery(env, settings, timeout_s, finish=finish))

    status = ask(False)
    output.result(status, actions.recovery_report(status), as_json)
    if show or not status.under_way:
        return Exit.OK
    if actions.unreported(status) and yes:
        _print_progress("some chunkservers have not reported; ended all the same, as --yes says")
    _confirm(yes, "End the recovery?")
    ask(True)
    _print_progress("the recovery is over; the cluster can be changed again")
    return Exit.OK


def _run[R](work: Callable[[Env], Awaitable[R]]) -> R:
    return trio.run(work, RealEnv("meta"))


def _confirm(yes: bool, question: str) -> None:
    if not yes:
        output.confirm(question, "there is no terminal to confirm on: add --yes.")


def _print_progress(text: str) -> None:
    """Print a progress message to standard error."""
    click.echo(text, err=True)
