"""`dfs quota`: limits what directories may use."""

import os
from typing import Any

import click

from dfs.admin import quota_trees
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import COUNT
from dfs.cli.paths import in_cluster
from dfs.cli.sizes import size
from dfs.cli.target import (
    CommandSession,
    SilentShards,
    Target,
    cluster_options,
    in_session,
    shard_filter,
)
from dfs.messages.operations import QuotaState
from dfs.messages.quotas import QuotaStatus


@click.group("quota")
def command() -> None:
    """Limit how much a directory, with all that is below it, may have.

    What would exceed a quota fails with "Disk quota exceeded" before anything is written. `df` on a
    directory shows the quota that it is under. Quotas may stand below each other: all of them hold.
    """


@command.command("set")
@cluster_options
@click.argument("path")
@click.option(
    "--bytes", "size_bytes", type=size, help="Of data at most, such as 500G; 0: any amount."
)
@click.option("--files", type=COUNT, help="Files and directories at most; 0: any.")
def set_command(target: Target, path: str, size_bytes: int | None, files: int | None) -> int:
    """Give a directory a quota, or change it. Limits that are not given stay unchanged.

    A directory that has more already keeps it, and gets no more. A new quota walks the tree, some
    thousand directories a second. If `dfs quota list` says that this was interrupted, repeat it.
    """
    if size_bytes is None and files is None:
        raise click.UsageError("Say --bytes, --files or both.")

    async def work(session: CommandSession) -> int:
        directory = await in_cluster(session, path, "setting")
        await quota_trees.set_quota(session, directory, size_bytes, files)
        return Exit.OK

    return target.run(work)


@command.command("remove")
@in_session
@click.argument("path")
async def remove_command(session: CommandSession, path: str) -> None:
    """Take a directory's quota away; those above it go on."""
    await quota_trees.remove_quota(session, await in_cluster(session, path, "setting"))


@command.command("list")
@in_session
@shard_filter
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> int:
    """Show all quotas and what is used of them."""
    silent = SilentShards(session)
    found = await quota_trees.all_quotas(session, silent.add)
    lines = _table(found) if found else ["no directory has a quota"]
    output.result([_as_dict(quota) for quota in found], lines, as_json)
    return silent.exit_code()


def _table(found: list[QuotaStatus]) -> list[str]:
    rows = [["directory", "used", "of", "", "files", "of", "", ""]]
    for quota in found:
        path = output.shown(quota.path) if quota.path else f"inode {quota.inode}"
        size = _shares(quota.bytes_used, quota.bytes_max, output.human_bytes)
        rows.append([path, *size, *_shares(quota.files_used, quota.files_max, str), _remark(quota)])
    return output.table(rows, right=frozenset(range(1, 7)))


def _shares(used: int, most: int, shown: Any) -> tuple[str, str, str]:
    return (shown(used), shown(most), f"{100 * used // most}%") if most else (shown(used), "-", "")


def _remark(quota: QuotaStatus) -> str:
    if quota.state == QuotaState.SETTING:
        return "not all below it counts yet: say `dfs quota set` again, unless it still runs"
    if quota.state == QuotaState.REMOVING:
        return "being removed: say `dfs quota remove` again, unless it still runs"
    return ""


def _as_dict(quota: QuotaStatus) -> dict[str, Any]:
    return {
        "path": os.fsdecode(quota.path),
        "inode": quota.inode,
        "bytes": quota.bytes_used,
        "bytes_max": quota.bytes_max or None,
        "files": quota.files_used,
        "files_max": quota.files_max or None,
        "state": QuotaState(quota.state).name.lower().replace("_", "-"),
    }
