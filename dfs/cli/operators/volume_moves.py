"""`dfs volume move` and `dfs volume discard`. The work is in `dfs.volume_moves`."""

from __future__ import annotations

import os
import tempfile
from functools import partial
from typing import TYPE_CHECKING

import click
import trio

from dfs.cli import output
from dfs.cli.paths import in_cluster
from dfs.cli.target import SHARD, CommandSession, Target, cluster_options, in_session
from dfs.cli.warnings import warn_and_ask, yes_option
from dfs.config.key_file import credential_name, read_keys
from dfs.errors import Code, Failure, ignoring, printable
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import INODE_END

if TYPE_CHECKING:
    from dfs.client.shards.moves import Move
    from dfs.volume_moves.copying import Progress
    from dfs.volume_moves.preview import Preview

LOOK_S, REPORT_S = 0.5, 10.0


@click.command("move")
@in_session
@click.argument("path")
@click.option("--shard", type=SHARD, metavar="N", help="The shard that gets it.")
@click.option(
    "--keys",
    type=click.Path(exists=True, file_okay=False, writable=True),
    metavar="DIRECTORY",
    help="Write a new NAME.key here for each of its credentials. The old ones are revoked.",
)
@click.option("--abort", is_flag=True, help="Give up an unfinished move, and allow changes again.")
@click.option("--force", is_flag=True, help="Move it although programs hold locks on its files.")
@yes_option
async def move_command(
    session: CommandSession,
    path: str,
    shard: int | None,
    keys: str | None,
    abort: bool,
    yes: bool = False,
    force: bool = False,
) -> None:
    """Move a volume to another shard. It is read-only only for the last changes.

    It first names open files, and what the move cannot keep. Then it asks, or needs --yes.
    It refuses while a program holds a lock there, since others could take that in the new copy.

    If this command is interrupted, repeat it, or add --abort. The old copy stays, with its trash,
    until `dfs volume discard`.
    """
    from dfs.volume_moves import leftovers

    if abort and (shard is not None or keys):
        raise click.UsageError("--abort takes neither --shard nor --keys.")
    if not abort and shard is None:
        raise click.UsageError("give either --shard or --abort.")
    volume = await in_cluster(session, path, "setting")
    if shard is None:
        source = shard_of((await leftovers.abort(session, volume)).source)
        output.line(f"the move is aborted: {output.shown(volume)} is writable in shard {source}")
        return
    done = await move(session, volume, shard, keys, yes=yes, force=force)
    output.line(f"volume {output.shown(volume)} is in shard {shard}")
    old = f"shard {shard_of(done.source)} keeps the old copy and its trash"
    output.line(f"{old} until you run `dfs volume discard {done.source}`")


async def move(
    session: CommandSession,
    volume: bytes,
    shard: int,
    keys: str | None,
    *,
    yes: bool = True,
    force: bool = False,
) -> Move:
    """Move a volume and report the progress. If that is interrupted, say how to go on."""
    from dfs.volume_moves import steps
    from dfs.volume_moves.copying import Progress, one_failure

    async def review(found: Preview) -> None:
        for name in found.credentials:
            _key_path(keys or "", name)
        await warn_and_ask(found.warnings, f"Move {output.shown(volume)}?", yes=yes)

    progress, keep = Progress(), partial(_write_key, keys) if keys else None
    try:
        with one_failure():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_report, session, progress)
                done = await steps.move(session, volume, shard, progress, keep, review, force=force)
                nursery.cancel_scope.cancel()
    except BaseException as error:
        if progress.step and not isinstance(error, Failure):  # a failure has its own remedy
            remedy = "repeat the command, or run it with --abort instead of --shard"
            output.remark(f"{output.shown(volume)} may be read-only now: {remedy}")
        raise
    if progress.read_only_s:
        output.remark(f"it was read-only for {progress.read_only_s:.1f} s")
    for text in progress.left_open:
        output.remark(f"warning: still in the old copy: {text}")
    return done


async def _report(session: CommandSession, progress: Progress) -> None:
    clock, step, shown_at = session.env.clock, "", 0.0
    while True:
        if progress.step and (progress.step != step or clock.monotonic() > shown_at + REPORT_S):
            step, shown_at = progress.step, clock.monotonic()
            files = f"{progress.files:,} of {progress.all_files:,} files"
            done, size = map(output.human_bytes, (progress.size_bytes, progress.all_bytes))
            output.remark(f"{step}: {files}, {done} of about {size}" if progress.files else step)
        await clock.sleep(LOOK_S)


def _key_path(directory: str, name: str) -> str:
    """Only an earlier secret of that credential may be replaced. Raises Failure for other files."""
    path = os.path.join(directory, f"{name}.key")
    with ignoring(Code.CONFIG):
        if not os.path.lexists(path) or set(map(credential_name, read_keys(path))) == {name}:
            return path
    text = f"{printable(path)} exists, and is no key of the credential {name}"
    raise Failure(Code.CONFIG, f"{text}: repeat the command with other --keys")


def _write_key(directory: str, name: str, secret: bytes) -> None:
    path = _key_path(directory, name)
    try:
        descriptor, temporary = tempfile.mkstemp(dir=directory, prefix=f".{name}.key-")
        with open(descriptor, "wb") as file:
            file.write(secret + b"\n")
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, path)
    except OSError as error:
        text = f"{printable(path)}: {error.strerror}; repeat the command with other --keys"
        raise Failure(Code.CONFIG, text) from None
    output.line(f"credential {name} has a new secret: copy {printable(path)} to its clients")


@click.command("discard")
@cluster_options
@click.argument("root", metavar="INODE", type=click.IntRange(1, INODE_END - 1))
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def discard_command(target: Target, root: int, yes: bool) -> None:
    """Remove a moved volume's old copy and its trash. `dfs volume list` shows its INODE."""
    from dfs.volume_moves import leftovers

    if not yes:
        refusal = "This purges the volume's trash from before the move: add --yes."
        output.confirm(f"Remove the old copy {root} and its trash for good?", refusal)
    target.run(lambda session: leftovers.discard(session, root))
