"""`dfs local`: starts, stops and shows a whole cluster on this machine."""

import os
import re
import shlex
from collections.abc import Awaitable, Callable
from typing import Any

import click
import trio

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import Seconds
from dfs.layout import LAST_SHARD
from dfs.local import down, report
from dfs.local.layout import MOUNT, Root, default_root
from dfs.local.report import Row
from dfs.local.state import CHUNKSERVERS_MAX, MASTERS_MAX, State
from dfs.local.up import UpOptions, up
from dfs.messages.classes import NAME
from dfs.runtime import Env
from dfs.runtime.real import RealEnv

_root_option = click.option(
    "--root",
    "root_path",
    metavar="DIR",
    help="Where the cluster lives (default: ~/.local/share/dfs).",
)


@click.group("local")
def command() -> None:
    """Start, stop and look at a cluster on this machine.

    Everything lives under one directory, the root: data, configuration, logs, and the client.toml
    that the other commands take as --config.
    """


def _tiers(
    _context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]
) -> tuple[tuple[int, str], ...]:
    """Return the label of each chunkserver that is named."""
    found: dict[int, str] = {}
    for value in values:
        label, _, servers = value.rpartition("=")
        ids = re.fullmatch(r"([1-9][0-9]?)(?:-([1-9][0-9]?))?", servers)
        numbers = range(int(ids[1]), int(ids[2] or ids[1]) + 1) if ids else range(0)
        if "=" not in value or not numbers or (label and not NAME.fullmatch(label)):
            raise click.BadParameter(f"{value!r} is not like hdd=4 or hdd=4-9.")
        found |= dict.fromkeys(numbers, label)
    return tuple(found.items())


@command.command("up")
@_root_option
@click.option("--mount", metavar="DIR", help="Mount at this directory too; remembered.")
@click.option("--s3", is_flag=True, help="Serve S3 as well; remembered.")
@click.option("--web", is_flag=True, help="Serve browsers as well; remembered.")
@click.option("--masters", type=click.IntRange(1, MASTERS_MAX), help="At the first start; 3.")
@click.option(
    "--chunkservers", type=click.IntRange(1, CHUNKSERVERS_MAX), help="3; more may follow later."
)
@click.option(
    "--shards",
    type=click.IntRange(1, LAST_SHARD + 1),
    help="1; more may follow later. Each has that many masters and chunkservers.",
)
@click.option(
    "--tier",
    "tiers",
    multiple=True,
    callback=_tiers,
    metavar="LABEL=IDS",
    help="Label chunkservers for storage classes, as in hdd=4-9; remembered. =4-9 removes it.",
)
@click.option(
    "--base-port",
    type=click.IntRange(1024, 65_000),
    help="The first of the 151 ports that the cluster may use; else free ones. "
    "Further shards always take free ones.",
)
@click.option("--timeout", "timeout_s", type=Seconds(min=1), default=60.0, hidden=True)
def up_command(root_path: str | None, mount: str | None, **given: Any) -> int:
    """Start what does not run, mount what is not mounted.

    Run it again after anything was stopped or killed: it brings back exactly that.
    """
    root = _root(root_path)
    options = UpOptions(
        mount=os.path.realpath(os.path.expanduser(mount)) if mount else None, **given
    )
    _greet(root, _run(lambda env: up(env, root, options, output.remark)))
    return Exit.OK


@command.command("down")
@_root_option
@click.option(
    "--force",
    is_flag=True,
    help="Detach mounts in use; wait no longer than 30 s for what they write out.",
)
@click.option("--purge", is_flag=True, help="Remove the root with all data.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before removing.")
def down_command(root_path: str | None, force: bool, purge: bool, yes: bool) -> int:
    """Unmount and stop everything; the data stays unless --purge.

    If the masters have died, they are started first, so that mounts lose nothing.
    """
    root = _root(root_path)
    if purge and not yes:
        refusal = "--purge removes all data of the cluster: add --yes."
        output.confirm(f"Remove {root.path} with all data in it?", refusal)
    _run(lambda env: down.down(env, root, output.remark, force=force))
    if purge:
        down.purge(root)
        output.remark(f"{root.path} is removed")
    return Exit.OK


@command.command("status")
@_root_option
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
def status_command(root_path: str | None, as_json: bool) -> int:
    """Show every process and mount."""
    root = _root(root_path)
    rows = _run(lambda env: report.report(env, root))
    output.result(report.as_dict(rows), [f"root {root.path}", "", *_table(rows)], as_json)
    return Exit.OK


def _root(path: str | None) -> Root:
    if path == "":  # a variable that is not set must not purge the default cluster
        raise click.UsageError("--root is empty: name a directory, or leave the option out.")
    return Root(os.path.realpath(os.path.expanduser(path or default_root())))


def _run[R](work: Callable[[Env], Awaitable[R]]) -> R:
    return trio.run(work, RealEnv("local"))


def _greet(root: Root, state: State) -> None:
    """Print what is running now, and how to use it."""
    shards = f" in shard 0, one of {state.shards} shards" * (state.shards > 1)
    output.line(f"{state.masters} masters and {state.chunkservers} chunkservers run{shards}.")
    for directory in state.mounts.values():
        output.line(f"mounted at {directory}")
    if state.s3:
        _greet_s3(root, state)
    if state.web:
        _greet_web(root, state)
    if root.path != os.path.realpath(default_root()):
        output.line(f"export DFS_CONFIG={shlex.quote(root.client_config)}")


def _greet_s3(root: Root, state: State) -> None:
    from dfs.local import gateway

    has_key = os.path.exists(root.s3_key)
    key = "key" if has_key else "the keys of this mirror's source"
    output.line(f"S3 for programs that know Amazon's, with this address and {key}:")
    address = f"http://{state.address(gateway.MEMBER)}"
    output.line(f"export AWS_ENDPOINT_URL={address} AWS_DEFAULT_REGION=us-east-1")
    if not has_key:
        return
    access_key, secret_key = gateway.first_key(root)
    output.line(f"export AWS_ACCESS_KEY_ID={access_key} AWS_SECRET_ACCESS_KEY={secret_key}")
    old = "aws before 2.13 and boto3 before 1.28"
    output.remark(f"{old} do not read AWS_ENDPOINT_URL: use --endpoint-url or endpoint_url=")


def _greet_web(root: Root, state: State) -> None:
    from dfs.local import web

    address = f"http://{state.address(web.MEMBER)}"
    output.line(f"Files in the browser: {address}")
    if not os.path.exists(root.web_login):
        output.line("use the tokens and links of this mirror's source")
        output.line(f"export DFS_WEB_URL={address}")
        return
    login = web.first_login(root)
    password = f", first password {login.password}" if login.password else ""
    output.line(f"log in as {login.name}{password}")
    output.line(f"export DFS_WEB_URL={address}")
    output.line(f"export DFS_WEB_TOKEN={login.token}")


def _table(rows: list[Row]) -> list[str]:
    made = [["process", "pid", "address", "state", "metrics"]]
    for row in rows:
        name = "mounted" if row.role == MOUNT else "leader" if row.leader else "running"
        pid, state = str(row.pid or "-"), name if row.alive else "NOT RUNNING"
        metrics = f"http://{row.metrics}/metrics" if row.metrics else ""
        shard = f"shard-{row.shard}/" * bool(row.shard)
        made.append([f"{shard}{row.role}-{row.id}", pid, row.address, state, metrics])
    return output.table(made, right=frozenset({1}))
