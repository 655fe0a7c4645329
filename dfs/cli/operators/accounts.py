"""What the commands share that manage accounts: only root and the owner of / may run them."""

import functools
from collections.abc import Awaitable, Callable
from typing import Concatenate

import click

from dfs.cli.exits import Exit
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.identity.management import People


def run_managed(target: Target, work: Callable[[CommandSession, Registry], Awaitable[None]]) -> int:
    """Run an administrator's work."""

    async def managed(session: CommandSession) -> int:
        if session.caller.uid not in (0, (await session.tree.find(b"/")).uid):
            raise click.UsageError("Only root and the owner of / manage accounts: use sudo.")
        await work(session, registry_of(session))
        return Exit.OK

    return target.run(managed)


def managing[**P](
    work: Callable[Concatenate[CommandSession, Registry, P], Awaitable[None]],
) -> Callable[P, int]:
    """Decorator: like `in_session`, for an administrator's work."""

    @functools.wraps(work)
    def command(target: Target, /, *args: P.args, **kwargs: P.kwargs) -> int:
        return run_managed(target, lambda *opened: work(*opened, *args, **kwargs))

    return cluster_options(command)


def people_of(session: CommandSession) -> People:
    """Return the accounts as the session's configuration has them."""
    machine = Machine(session.env, rules=session.settings.people == "system")
    return People(session.env, session.client, machine)


def registry_of(session: CommandSession) -> Registry:
    return people_of(session).registry
