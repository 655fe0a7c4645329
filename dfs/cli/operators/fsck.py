"""`dfs fsck`: checks the whole cluster, and repairs what can be repaired without loss.

The leader does the check (`dfs.cli.operators.fsck_client` requests it). This module shows the
findings. The exit code is 0 only if everything is sound and fully redundant. Otherwise it shows the
severity of the worst finding.
"""

import base64
import os
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import fsck_shards
from dfs.cli.operators.fsck_client import Checked, Checks, Watch, while_kept
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options, shard_filter
from dfs.client import Client
from dfs.client.shards.places import Places
from dfs.errors import Failure, printable
from dfs.messages.checking import CheckProgress, Finding, Severity

ROUNDS_MAX = 4  # of check and repair: a repair may reveal further problems
LISTED_FOR_PEOPLE = 100  # findings of a kind; `--json` has all
_STATES = {
    Severity.NOTE: ("sound", Exit.OK),
    Severity.UNCHECKED: ("unchecked", Exit.PARTIAL),
    Severity.REDUNDANCY: ("degraded", Exit.DEGRADED),
    Severity.METADATA: ("inconsistent", Exit.INCONSISTENT),
    Severity.DATA: ("unreadable", Exit.UNREADABLE),
}
_SUMMARIES = {
    "sound": "all is sound and fully redundant",
    "unchecked": "nothing is wrong as far as could be checked, but not everything could be",
    "degraded": "everything is readable, but not all of it is as safe or tidy as it should be",
    "inconsistent": "the metadata contradict themselves",
    "unreadable": "not everything can be read",
}


@dataclass
class Repair:
    """The findings that were repaired, and those that could not be."""

    repaired: list[Finding] = field(default_factory=list)
    refused: list[Finding] = field(default_factory=list)

    def lines(self) -> list[str]:
        """Return the text about the repairs."""
        if not self.repaired:
            return []
        made = [f"{len(self.repaired) - len(self.refused)} findings repaired; now:", ""]
        return [f.text for f in self.refused] + made


@click.command("fsck")
@shard_filter
@cluster_options
@click.argument("path", default="/")
@click.option(
    "--repair", is_flag=True, help="Repair what can be repaired without loss; asks first."
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask before repairing.")
@click.option("--deep", is_flag=True, help="Have every replica read from its disk and verified.")
@click.option("--json", "as_json", is_flag=True, help="As JSON: one document.")
def command(target: Target, path: str, repair: bool, yes: bool, deep: bool, as_json: bool) -> int:
    """Check that all is sound and fully redundant: metadata, and what the servers have.

    Reads only, unless --repair is given. With PATH, only what concerns that file, or that
    directory and all below it, is reported. Exit code 0: sound; 4: not all could be checked;
    5: readable, but copies lack or something is surplus; 6: the metadata contradict themselves;
    7: something cannot be read.
    """
    if repair and not yes and not sys.stdin.isatty():
        raise click.UsageError("--repair asks before it repairs; without a terminal, give --yes.")
    return target.run(lambda s: check(s, path, repair=repair, yes=yes, deep=deep, json=as_json))


async def check(
    session: CommandSession, path: str, *, repair: bool, yes: bool, deep: bool, json: bool
) -> int:
    """Check, show the findings, and repair in several rounds. Returns the exit code."""
    inode, done = await _inode_of(session, path), Repair()

    async def run(checks: Checks, top: int) -> Checked:
        with shown_progress() as watch:
            checked = await checks.check(watch, deep=deep, inode=top)
        if repair:
            return await _repair(checks, checked, done, top, yes=yes, deep=deep, quiet=json)
        return checked

    if session.client.shared.sessions.shards.shards:
        checked = await _in_shards(session.client, inode, run)
    else:
        checked = await run(Checks(session.env, session.client), inode)
    if json:
        output.emit_json(as_dict(session.settings.cluster, checked, done))
    elif not repair or done.repaired or not checked.repairable:  # otherwise the plan has shown it
        output.lines([*done.lines(), *report(checked)])
    if inode and session.client.rights is None:
        await _name_buckets_left_out(session, path)
    return int(exit_code(checked))


async def _name_buckets_left_out(session: CommandSession, path: str) -> None:
    """Old versions lie outside of their bucket's directory, and each further top costs a check."""
    from dfs.gateway.s3.store.below import version_folders

    try:
        folders = await version_folders(session.client, await in_cluster(session, path))
    except Failure as failure:  # the check's own result must stand
        output.remark(f"note: could not look for old S3 versions: {failure.message}")
        return
    if buckets := ", ".join(dict.fromkeys(folder.bucket for folder in folders)):
        text = f"the old S3 versions in {buckets} were not checked"
        output.remark(f"note: {text}; `dfs fsck` without a path checks them")


async def _in_shards(
    client: Client, inode: int, run: Callable[[Checks, int], Awaitable[Checked]]
) -> Checked:
    known, silent, each, more = await Places.of(client), list[Failure](), [], []
    for shard, top in await fsck_shards.parts(client, inode, silent):
        each.append(await run(fsck_shards.ShardChecks(shard, known), top))
        is_behind_junction = not top or top != inode
        if shard.shard and is_behind_junction and client.rights is None:
            more += await fsck_shards.of_junctions(client, shard, known, only=top)
    return fsck_shards.together(each, more, silent)


def exit_code(checked: Checked) -> Exit:
    """Return the exit code of the worst finding; 1 if an incomplete check found nothing worse."""
    severity = checked.severity
    if checked.progress.problem and severity is Severity.UNCHECKED:
        return Exit.FAILURE
    return _STATES[severity][1]


async def _inode_of(session: CommandSession, path: str) -> int:
    found = await in_cluster(session, path)
    return (await session.tree.find(found, follow=False)).inode if found.strip(b"/") else 0


async def _repair(
    checks: Checks,
    checked: Checked,
    done: Repair,
    inode: int,
    *,
    yes: bool,
    deep: bool,
    quiet: bool,
) -> Checked:
    """Repair and check again until nothing new can be repaired. Returns the last check."""
    # A finding that was repaired once is not tried again.
    ordered: Counter[tuple[str, str]] = Counter()
    for _ in range(ROUNDS_MAX):
        due = [f for f in checked.repairable if not ordered[f.kind, f.text]]
        if not due:
            break
        if not quiet:
            output.lines([*report(checked), "", *plan(due)])
        if not yes and not await while_kept(checks, checked, _confirmed):
            break
        with shown_progress() as watch:
            done.refused += await checks.repair(checked, due, watch)
            done.repaired += due
            ordered.update((f.kind, f.text) for f in due)
            checked = await checks.check(watch, deep=deep, inode=inode)
    return checked


def _confirmed() -> bool:
    return click.confirm("Repair this?", err=True)


# -- output


def report(checked: Checked) -> list[str]:
    """Return the report for people."""
    made: list[str] = []
    kinds: dict[tuple[int, str], list[Finding]] = {}
    for finding in checked.findings:
        kinds.setdefault((-finding.severity, finding.kind), []).append(finding)
    for (_, kind), found in sorted(kinds.items()):
        word = Severity(found[0].severity).name.lower()
        made.append(f"{word}: {kind} ({len(found)})")
        made += [f"  {finding_line(f)}" for f in found[:LISTED_FOR_PEOPLE]]
        if len(found) > LISTED_FOR_PEOPLE:
            made.append(f"  ... and {len(found) - LISTED_FOR_PEOPLE} more (--json lists them)")
    progress = checked.progress
    looked = f"{progress.inodes} inodes, {progress.chunks} chunks, {progress.replicas} replicas"
    if progress.problem:
        made.append(f"the check did not get to its end: {progress.problem}")
    state = _STATES[checked.severity][0]
    made += [f"checked {looked}", f"{state}: {_SUMMARIES[state]}"]
    return made


def finding_line(finding: Finding) -> str:
    """Return a line about one finding: the file, the range and the problem."""
    where = ""
    if finding.path:
        where = output.shown(finding.path)
        if finding.length_bytes:
            end = finding.offset + finding.length_bytes
            where += f" [{finding.offset}, {end})"
        where += ": "
    return where + printable(finding.text)


def plan(findings: list[Finding]) -> list[str]:
    """Describe what the repair of these findings would do."""
    made = [f"{len(findings)} of these can be repaired without loss:"]
    for finding in findings[:LISTED_FOR_PEOPLE]:
        made.append(f"  {finding.number}. {finding.kind}: {finding.mend}")
        if finding.saved:
            made.append(f"     what is removed, as stored: {_base64(finding.saved)}")
    if len(findings) > LISTED_FOR_PEOPLE:
        made.append(f"  ... and {len(findings) - LISTED_FOR_PEOPLE} more (--json lists them)")
    return made


def as_dict(cluster: str, checked: Checked, done: Repair) -> dict[str, Any]:
    """Return the result for `--json`."""
    progress, state = checked.progress, _STATES[checked.severity][0]
    return {
        "cluster": cluster,
        "state": state,
        "exit_code": int(exit_code(checked)),
        "complete": not progress.problem,
        "problem": progress.problem,
        "inodes": progress.inodes,
        "chunks": progress.chunks,
        "replicas": progress.replicas,
        "findings": [_finding_dict(f) for f in checked.findings],
        "mended": [_finding_dict(f) for f in done.repaired],
        "not_mended": [f.text for f in done.refused],
    }


def _finding_dict(finding: Finding) -> dict[str, Any]:
    return {
        "number": finding.number,
        "kind": finding.kind,
        "severity": Severity(finding.severity).name.lower(),
        "text": finding.text,
        "path": os.fsdecode(finding.path) if finding.path else None,
        "inode": finding.inode or None,
        "offset": finding.offset,
        "length_bytes": finding.length_bytes,
        "handle": finding.handle or None,
        "server": finding.server or None,
        "mend": finding.mend or None,
        "saved": _base64(finding.saved) if finding.saved else None,
    }


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


# -- progress


@contextmanager
def shown_progress() -> Iterator[Watch]:
    """Show a bar on a terminal, and nothing elsewhere."""
    if not sys.stderr.isatty():
        yield lambda _: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task("", total=None)

        def watch(progress: CheckProgress) -> None:
            total = max(progress.total, progress.done) if progress.total else None
            bar.update(task, description=progress.phase, completed=progress.done, total=total)

        yield watch
