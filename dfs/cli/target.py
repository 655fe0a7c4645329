"""Connects a command to the cluster that the user has chosen.

The cluster is given by `--config FILE`, or by DFS_CONFIG. Otherwise it is the cluster of `dfs local
up` in its default directory. File commands can use a web gateway instead (`dfs.library.location`).
A command's work is an async function of a `CommandSession`; `Target.run` reads the configuration,
opens a session and returns the exit code that the work returns. A command that has nothing to check
before it connects is that function itself, with the decorator `in_session`.
"""

from __future__ import annotations

import dataclasses
import errno
import functools
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar, cast

import click

from dfs import config
from dfs.cli import audited
from dfs.cli.exits import Exit
from dfs.cli.numbers import Seconds
from dfs.cli.output import remark
from dfs.errors import Code, Failure
from dfs.library import location
from dfs.library.access import Access, acting_user, current_umask
from dfs.library.location import MACHINE_CONFIG as MACHINE_CONFIG
from dfs.library.location import default_config as default_config

if TYPE_CHECKING:
    from dfs.library.cluster import ClusterBackend
    from dfs.library.web import WebBackend
    from dfs.runtime import Env

P = ParamSpec("P")
R = TypeVar("R")
PATIENCE_S = 15.0  # many times the duration of a failover, but no longer than a user would wait
WITHOUT_KEY = (
    "this command needs the cluster's key. Without it, earlier files are in .snapshots on a mount,"
    " and in the trash of the web gateway"
)


@dataclass(frozen=True)
class CommandSession(Access):
    """What a command needs: an open client, its `Env`, and the user for whom it acts."""

    @property
    def fs(self) -> ClusterBackend:
        """The library's backend on this session."""
        from dfs.library.cluster import ClusterBackend

        return ClusterBackend(self)


@dataclass(frozen=True)
class WebSession:
    """What a file command has instead if it talks to a web gateway."""

    env: Env
    fs: WebBackend


FileSession = CommandSession | WebSession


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

    @property
    def is_gateway(self) -> bool:
        """Whether a file command talks to a web gateway."""
        return location.is_small_installation() or bool(
            not self.config_path and location.gateway_url()
        )

    def run_on_files(self, work: Callable[[FileSession], Awaitable[R]]) -> R:
        """Like `run`, but through the environment's gateway if no cluster is configured."""
        if not self.is_gateway:
            return self.run(work)
        import trio

        found = location.locate(self.config_path)
        return trio.run(_on_gateway, found, self.timeout_s, work)

    def run(self, work: Callable[[CommandSession], Awaitable[R]]) -> R:
        """Connect to the cluster, do the work, and disconnect. Returns the work's result."""
        if location.is_small_installation():
            raise Failure(Code.CONFIG, f"this command {location.NEEDS_FULL}")
        import trio

        from dfs.runtime.real import RealEnv

        _quiet_logs()
        try:
            return trio.run(_on_cluster, RealEnv("cli"), self.settings(), work)
        except Failure as failure:
            if failure.code is Code.CONFIG and failure.message.endswith(os.strerror(errno.EACCES)):
                raise Failure(Code.CONFIG, f"{failure.message}; {WITHOUT_KEY}") from None
            raise


def _quiet_logs() -> None:
    """Hide log lines, which are for operators of servers. --debug shows them."""
    import logging

    level = logging.DEBUG if os.environ.get("DFS_DEBUG") else logging.CRITICAL
    logging.basicConfig(level=level, format="%(name)s: %(message)s")


async def _on_cluster(
    env: Env, settings: config.Client, work: Callable[[CommandSession], Awaitable[R]]
) -> R:
    from dfs.client import open_client
    from dfs.client.tree import Tree

    caller = acting_user()
    description = f"dfs command line, pid {os.getpid()}"
    async with open_client(env, settings, description, sync=False) as client:
        caller = client.act_for(caller)
        tree = Tree(client, caller)
        if client.shared.sessions.other_cluster:
            remark(f"warning: {client.shared.sessions.other_cluster}")
        result = await work(CommandSession(env, client, tree, caller, current_umask(), settings))
        await client.commit()
        return result


async def _on_gateway(
    found: location.Location, timeout_s: float, work: Callable[[FileSession], Awaitable[R]]
) -> R:
    from dfs.cli.portable_env import PortableEnv
    from dfs.library.web import open_web

    async with open_web(found.url, found.token, timeout_s) as backend:
        return await work(WebSession(cast("Env", PortableEnv()), backend))


def cluster_options(command: Callable[Concatenate[Target, P], R]) -> Callable[P, R]:
    """Decorator: adds the options for the cluster. The function's first argument is a Target."""

    @click.pass_context
    def with_target(ctx: click.Context, /, *args: P.args, **kwargs: P.kwargs) -> R:
        target = Target(ctx.meta[_CONFIG], ctx.meta[_TIMEOUT])
        if audited.is_audited(ctx) and not target.is_gateway:
            audited.record(ctx, target.settings())
        return command(target, *args, **kwargs)

    named = functools.update_wrapper(with_target, command)
    for option in (_timeout_option, _config_option):
        named = option(named)
    return named


def in_session(
    work: Callable[Concatenate[CommandSession, P], Awaitable[int | None]],
) -> Callable[P, int]:
    """Decorator: like `cluster_options`, but with an open session. The result None is success."""

    @functools.wraps(work)
    def command(target: Target, /, *args: P.args, **kwargs: P.kwargs) -> int:
        return target.run(lambda session: work(session, *args, **kwargs)) or Exit.OK

    return cluster_options(command)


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
