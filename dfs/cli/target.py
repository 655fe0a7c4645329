"""Connects a command to the cluster that the user has chosen.

The cluster is given by `--config FILE`, or by DFS_CONFIG. Otherwise it is the cluster of `dfs local
up` in its default directory, or else that of /etc/dfs/client.toml. File commands can use a web
gateway instead (`dfs.library.location`). A command's work is an async function of a
`CommandSession`; `Target.run` reads the configuration, opens a session and returns the exit code
that the work returns. A command that has nothing to check before it connects is that function
itself, with the decorator `in_session`.

Such a session reaches all shards, and `shard_filter` adds `--shard` to limit it to one. A command
about servers talks to one shard alone, also while shard 0 has no leader: `shard_options`,
`in_shard`. With `each_shard_options` and `in_each_shard` it runs for each, unless one is given.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import functools
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Concatenate, NamedTuple, cast

import click

from dfs import config
from dfs.cli import audited
from dfs.cli.exits import Exit, exit_for_answers
from dfs.cli.numbers import Seconds
from dfs.cli.output import collecting_json, complain, emit_json, fall_short, line, remark
from dfs.errors import Code, Failure, ignoring
from dfs.layout import LAST_SHARD
from dfs.library import location
from dfs.library.access import Access, acting_user, current_umask
from dfs.library.location import default_config
from dfs.remote.crypt import marks

if TYPE_CHECKING:
    from dfs.library.cluster import ClusterBackend
    from dfs.library.encrypted import EncryptedBackend
    from dfs.library.web import WebBackend
    from dfs.messages.shards import Shards
    from dfs.runtime import Env

PATIENCE_S = 15.0  # many times the duration of a failover, but no longer than a user would wait
ASK_S = 3.0  # for a master to say which shards there are
SHARD = click.IntRange(0, LAST_SHARD)
_IDS = "id", "server"  # the parameters with which commands name one server or session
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


PlainSession = CommandSession | WebSession


@dataclass(frozen=True)
class EncryptedSession:
    """What a file command has for `crypt://NAME`. `plain` sees only the ciphertext."""

    env: Env
    fs: EncryptedBackend
    plain: PlainSession


FileSession = PlainSession | EncryptedSession
type Work[**P] = Callable[Concatenate[CommandSession, P], Awaitable[int | None]]


@dataclass(frozen=True)
class Target:
    """The chosen cluster, and how long to try to reach it."""

    config_path: str | None
    timeout_s: float
    shard: int | None = None  # as given by `--shard`
    is_direct: bool = False  # it talks to one shard alone, and does not follow junctions
    # The shards beside shard 0, once a session has learnt of them.
    seen: list[Shards] = dataclasses.field(default_factory=list, compare=False)

    def settings(self, **instead: str | None) -> config.Client:
        """Return the cluster's client configuration, as `config.load` does.

        Raises Failure(CONFIG).
        """
        found = config.load(config.Client, self.config_path or default_config(), **instead)
        limits = dataclasses.replace(found.limits, retry_for_s=self.timeout_s)
        found = dataclasses.replace(found, limits=limits)
        if not self.is_direct or self.shard in (None, found.shard):
            return found
        import trio

        from dfs.admin import shards
        from dfs.runtime.real import RealEnv

        _quiet_logs()
        return trio.run(shards.find, RealEnv("cli"), found, self.shard, min(ASK_S, self.timeout_s))

    def other_shards(self) -> list[int]:
        """Return the shards that shard 0 knows of; none if that cannot be found out."""
        import trio

        from dfs.admin import shards
        from dfs.client.masters.direct_queries import cluster_view
        from dfs.runtime.real import RealEnv

        if not self.seen:
            with contextlib.suppress(Failure):
                asked = RealEnv("cli"), self.settings(), min(ASK_S, self.timeout_s)
                self.seen.append(shards.others_in(trio.run(cluster_view, *asked)))
        return [shard.number for known in self.seen[-1:] for shard in known.shards]

    @property
    def is_gateway(self) -> bool:
        """Whether a file command talks to a web gateway."""
        return location.is_small_installation() or bool(
            not self.config_path and location.gateway_url()
        )

    def run_on_files[R](self, work: Callable[[FileSession], Awaitable[R]], *paths: str) -> R:
        """Like `run`, but through the environment's gateway if no cluster is configured.

        `paths` are the arguments for the cluster. They may be in an encrypted folder.
        """
        if any(map(marks.is_meant, paths)):
            from dfs.cli import encrypted_session

            return encrypted_session.run(self, work, paths)
        if not self.is_gateway:
            return self.run(work)
        return self.run_at(location.locate(self.config_path), work)

    def run_at[R](
        self, found: location.Location, work: Callable[[PlainSession], Awaitable[R]]
    ) -> R:
        """Like `run`, at this cluster or gateway instead of the chosen one."""
        if not found.url:
            return dataclasses.replace(self, config_path=found.config).run(work)
        import trio

        return trio.run(_on_gateway, found, self.timeout_s, work)

    def run[R](self, work: Callable[[CommandSession], Awaitable[R]]) -> R:
        """Connect to the cluster, do the work, and disconnect. Returns the work's result."""
        if location.is_small_installation():
            raise Failure(Code.CONFIG, f"this command {location.NEEDS_FULL}")
        import trio

        from dfs.runtime.real import RealEnv

        _quiet_logs()
        try:
            return trio.run(_on_cluster, RealEnv("cli"), self.settings(), work, self)
        except Failure as failure:
            if failure.code is Code.CONFIG and failure.message.endswith(os.strerror(errno.EACCES)):
                raise Failure(Code.CONFIG, f"{failure.message}; {WITHOUT_KEY}") from None
            raise


type Command[**P] = Callable[Concatenate[Target, P], int | None]


def _quiet_logs() -> None:
    """Hide log lines, which are for operators of servers. --debug shows them."""
    import logging

    level = logging.DEBUG if os.environ.get("DFS_DEBUG") else logging.CRITICAL
    logging.basicConfig(level=level, format="%(name)s: %(message)s")


async def _on_cluster[R](
    env: Env,
    settings: config.Client,
    work: Callable[[CommandSession], Awaitable[R]],
    target: Target | None = None,
) -> R:
    from dfs.client import open_client
    from dfs.client.shards.router import open_router
    from dfs.client.tree import Tree

    caller, target = acting_user(), target or Target(None, PATIENCE_S)
    description = f"dfs command line, pid {os.getpid()}"
    opening = open_client if target.is_direct else open_router
    async with opening(env, settings, description, sync=False) as client:
        target.seen.append(client.shared.sessions.shards)
        if target.shard is not None:
            client.narrow(target.shard)
        caller = client.act_for(caller)
        tree = Tree(client, caller)
        if client.shared.sessions.other_cluster:
            remark(f"warning: {client.shared.sessions.other_cluster}")
        result = await work(CommandSession(env, client, tree, caller, current_umask(), settings))
        await client.commit()
        return result


async def _on_gateway[R](
    found: location.Location, timeout_s: float, work: Callable[[PlainSession], Awaitable[R]]
) -> R:
    from dfs.cli.portable_env import PortableEnv
    from dfs.library.web import open_web

    async with open_web(found.url, found.token, timeout_s) as backend:
        return await work(WebSession(cast("Env", PortableEnv()), backend))


def cluster_options[**P, R](command: Callable[Concatenate[Target, P], R]) -> Callable[P, R]:
    """Decorator: adds the options for the cluster. The function's first argument is a Target."""

    @click.pass_context
    def with_target(ctx: click.Context, /, *args: P.args, **kwargs: P.kwargs) -> R:
        target = Target(ctx.meta[_CONFIG], ctx.meta[_TIMEOUT], ctx.meta.get(_SHARD))
        if audited.is_audited(ctx) and not target.is_gateway:
            with ignoring(Code.CONFIG):  # a command that needs the configuration reports this
                audited.record(ctx, target.settings())
        return command(target, *args, **kwargs)

    named = functools.update_wrapper(with_target, command)
    for option in (_timeout_option, _config_option):
        named = option(named)
    return named


def in_session[**P](
    work: Work[P],
) -> Callable[P, int]:
    """Decorator: like `cluster_options`, but with an open session. The result None is success."""
    return cluster_options(_with_session(work))


def _with_session[**P](work: Work[P]) -> Callable[Concatenate[Target, P], int]:
    @functools.wraps(work)
    def command(target: Target, /, *args: P.args, **kwargs: P.kwargs) -> int:
        return target.run(lambda session: work(session, *args, **kwargs)) or Exit.OK

    return command


# -- shards


def shard_options[**P](
    command: Command[P], *, repeats: bool = False, changes: bool = False
) -> Callable[P, int]:
    """Decorator: like `cluster_options`, for one shard. Without `--shard` that is shard 0."""

    @functools.wraps(command)
    def directly(target: Target, /, *args: P.args, **kwargs: P.kwargs) -> int:
        target = dataclasses.replace(target, is_direct=True)
        # A program or a change that names a server means one. A deletion has to name its shard.
        is_strict = changes or kwargs.get("as_json") or "clear" in kwargs
        names_server = is_strict and kwargs.get("server") is not None
        covers_all = repeats and not names_server and not kwargs.get("clear")
        if covers_all and kwargs.get("as_json") and target.shard is None:
            return _json_of_each_shard(target, lambda one: command(one, *args, **kwargs))
        exit_code = command(target, *args, **kwargs) or Exit.OK
        others = target.other_shards() if target.shard is None and not kwargs.get("offline") else []
        if others and not covers_all:
            _note_other_shards(others, names_one=any(kwargs.get(one) is not None for one in _IDS))
            return exit_code
        for shard in others:
            line(f"\nshard {shard}:")
            try:
                found = command(dataclasses.replace(target, shard=shard), *args, **kwargs)
            except Failure as failure:
                complain(failure.message)
                found = Exit.PARTIAL
            exit_code = exit_code or found or Exit.OK
        return exit_code

    return shard_filter(cluster_options(directly))


def _note_other_shards(others: list[int], *, names_one: bool) -> None:
    """A command that names no server or session seems to be about the whole cluster."""
    text = f"this was shard 0 of {len(others) + 1}"
    if names_one:
        remark(f"note: {text}; --shard names another")
    else:
        fall_short(f"{text}: run it for each, with --shard")


def _json_of_each_shard(target: Target, command: Callable[[Target], int | None]) -> int:
    """Print one document for all shards. The exit code covers all, too.

    Shard 0's object gets the others as `other_shards`. An array gets their entries, and each entry
    names its `shard`.
    """
    results: list[Any] = []
    try:
        with collecting_json() as results:
            exit_code = command(target) or Exit.OK
        others = target.other_shards() if results else []
        wants_all = click.get_current_context().meta.get(_ALL_SHARDS)  # None: no such option
        if others and wants_all is False:
            fall_short(f"this was shard 0 of {len(others) + 1}: add --all-shards, or --shard 0")
        elif others or (wants_all and results):
            answers = [_json_of(dataclasses.replace(target, shard=one), command) for one in others]
            results[0] = _combined(results[0], answers)
            exit_code = exit_code or next((one.code for one in answers if one.code), Exit.OK)
        return exit_code
    finally:
        for result in results:
            emit_json(result)


class _Answer(NamedTuple):
    shard: int | None
    code: int
    result: Any = ()
    error: str = ""


def _json_of(target: Target, command: Callable[[Target], int | None]) -> _Answer:
    try:
        with collecting_json() as results:
            exit_code = command(target) or Exit.OK
    except Failure as failure:
        complain(failure.message)
        return _Answer(target.shard, Exit.PARTIAL, error=failure.message)
    return _Answer(target.shard, exit_code, results[0])


def _combined(first: Any, others: list[_Answer]) -> object:
    """A silent shard adds nothing to an array, whose entries all have the same fields."""
    from msgspec.structs import asdict

    if isinstance(first, dict):
        objects = [{"shard": one.shard, **(one.result or {"error": one.error})} for one in others]
        return first | {"other_shards": objects}
    return [
        (entry if isinstance(entry, dict) else asdict(entry)) | {"shard": answer.shard}
        for answer in (_Answer(0, Exit.OK, first), *others)
        for entry in answer.result
    ]


def each_shard_options[**P](command: Command[P]) -> Callable[P, int]:
    """Decorator: like `shard_options`, but by default the command runs for each shard in turn."""
    return shard_options(command, repeats=True)


def each_shard_change_options[**P](command: Command[P]) -> Callable[P, int]:
    """Decorator: like `each_shard_options`, but a server that is named is that of one shard."""
    return shard_options(command, repeats=True, changes=True)


def in_shard[**P](work: Work[P]) -> Callable[P, int]:
    """Decorator: like `shard_options`, but with an open session."""
    return shard_options(_with_session(work))


def in_each_shard[**P](work: Work[P]) -> Callable[P, int]:
    """Decorator: like `each_shard_options`, but with an open session."""
    return each_shard_options(_with_session(work))


class SilentShards:
    """The shards that a listing has to do without. Each gets a line."""

    def __init__(self, session: CommandSession) -> None:
        self._asked, self._count = len(session.client.shards), 0

    def add(self, failure: Failure) -> None:
        complain(failure.message)
        self._count += 1

    def exit_code(self) -> Exit:
        return exit_for_answers(self._count, self._asked)


_CONFIG, _TIMEOUT, _SHARD = "dfs.config", "dfs.timeout", "dfs.shard"  # keys of click's Context.meta
_ALL_SHARDS = "dfs.all_shards"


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
# For lists whose ids programs pass to commands that act on shard 0. Ids repeat between shards, so a
# program that does not look at `shard` must not get those of others.
all_shards_option = click.option(
    "--all-shards",
    is_flag=True,
    expose_value=False,
    callback=_remember(_ALL_SHARDS),
    help="With --json: the entries of all shards, each with its `shard`.",
)
shard_filter = click.option(
    "--shard",
    type=SHARD,
    metavar="N",
    expose_value=False,
    callback=_remember(_SHARD),
    help="In a cluster of several shards: only this one.",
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
