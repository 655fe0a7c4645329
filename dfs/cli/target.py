"""Connects a command to the cluster that the user has chosen.

The cluster is given by `--config FILE`, or by DFS_CONFIG. Otherwise it is the cluster of `dfs local
up` in its default directory. A command's work is an async function of a `CommandSession`;
`Target.run` reads the configuration, opens a session and returns the exit code that the work
returns.
"""

from __future__ import annotations

import dataclasses
import errno
import functools
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar

import click

from dfs import config
from dfs.cli.numbers import Seconds
from dfs.cli.output import remark
from dfs.errors import Code, Failure
from dfs.local.layout import default_root

if TYPE_CHECKING:
    from dfs.client import Client
    from dfs.client.tree import Tree
    from dfs.messages.common import Credentials
    from dfs.runtime import Env

P = ParamSpec("P")
R = TypeVar("R")
MACHINE_CONFIG = (
    "/etc/dfs/client.toml"  # the path used by the package and by docs/operate/install.md
)
PATIENCE_S = 15.0  # many times the duration of a failover, but no longer than a user would wait
WITHOUT_KEY = (
    "this command needs the cluster's key. Without it, earlier files are in .snapshots on a mount,"
    " and in the trash of the web gateway"
)


@dataclass(frozen=True)
class CommandSession:
    """What a command needs: an open client, its `Env`, and the user for whom it acts."""

    env: Env
    client: Client
    tree: Tree
    caller: Credentials
    umask: int
    settings: config.Client


@dataclass(frozen=True)
class Target:
    """The chosen cluster, and how long to try to reach it."""

    config_path: str | None
    timeout_s: float

    def settings(self, **instead: str | None) -> config.Client:
        """Return the cluster's client configuration, as `config.load` does.

        Raises Failure(CONFIG).
        """
        found = config.load(config.Client, self.config_path or default_config(), **instead)
        limits = dataclasses.replace(found.limits, retry_for_s=self.timeout_s)
        return dataclasses.replace(found, limits=limits)

    def run(self, work: Callable[[CommandSession], Awaitable[int]]) -> int:
        """Connect to the cluster, do the work, and disconnect. Returns the work's exit code."""
        import trio

        from dfs.runtime.real import RealEnv

        _quiet_logs()
        try:
            return trio.run(_in_session, RealEnv("cli"), self.settings(), work)
        except Failure as failure:
            if failure.code is Code.CONFIG and failure.message.endswith(os.strerror(errno.EACCES)):
                raise Failure(Code.CONFIG, f"{failure.message}; {WITHOUT_KEY}") from None
            raise


def _quiet_logs() -> None:
    """Hide log lines, which are for operators of servers. --debug shows them."""
    import logging

    level = logging.DEBUG if os.environ.get("DFS_DEBUG") else logging.CRITICAL
    logging.basicConfig(level=level, format="%(name)s: %(message)s")


async def _in_session(
    env: Env, settings: config.Client, work: Callable[[CommandSession], Awaitable[int]]
) -> int:
    from dfs.cli.files.access import acting_user, current_umask
    from dfs.client import open_client
    from dfs.client.tree import Tree

    caller = acting_user()
    description = f"dfs command line, pid {os.getpid()}"
    async with open_client(env, settings, description, sync=False) as client:
        tree = Tree(client, caller)
        if client.shared.sessions.other_cluster:
            remark(f"warning: {client.shared.sessions.other_cluster}")
        code = await work(CommandSession(env, client, tree, caller, current_umask(), settings))
        await client.commit()
        return code


def default_config() -> str:
    """Return the client.toml of the cluster of `dfs local up`, or otherwise that of this machine.

    Raises Failure(CONFIG).
    """
    for path in (os.path.join(default_root(), "client.toml"), MACHINE_CONFIG):
        if os.path.exists(path):
            return path
    text = "no cluster named: give --config FILE or DFS_CONFIG, or start one with `dfs local up`"
    raise Failure(Code.CONFIG, text)


def cluster_options(command: Callable[Concatenate[Target, P], R]) -> Callable[P, R]:
    """Decorator: adds the options for the cluster. The function's first argument is a Target."""

    @click.pass_context
    def with_target(ctx: click.Context, /, *args: P.args, **kwargs: P.kwargs) -> R:
        target = Target(ctx.meta[_CONFIG], ctx.meta[_TIMEOUT])
        return command(target, *args, **kwargs)

    named = functools.update_wrapper(with_target, command)
    for option in (_timeout_option, _config_option):
        named = option(named)
    return named


_CONFIG, _TIMEOUT = "dfs.config", "dfs.timeout"  # keys of click's Context.meta


def _remember(key: str) -> Callable[[click.Context, click.Parameter, object], object]:
    def callback(ctx: click.Context, _parameter: click.Parameter, value: object) -> object:
        ctx.meta[key] = value
        return value

    return callback


_config_option = click.option(
    "--config",
    envvar=config.ENVIRONMENT_VARIABLE,
    metavar="FILE",
    expose_value=False,
    callback=_remember(_CONFIG),
    help="client.toml of the cluster (or DFS_CONFIG).",
)
_timeout_option = click.option(
    "--timeout",
    type=Seconds(min=0.1),
    default=PATIENCE_S,
    show_default=True,
    metavar="SECONDS",
    expose_value=False,
    callback=_remember(_TIMEOUT),
    help="How long to try to reach the cluster.",
)
