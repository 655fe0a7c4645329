"""`dfs credential`: creates, lists, limits, revokes and resumes credentials.

A new credential's files are written before the masters hear of it, so no secret is ever lost. They
are removed again if the masters refuse it. No existing file is replaced.
"""

import os
import re
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import click
import tomli_w
from msgspec.structs import replace

from dfs.admin import credentials, volumes
from dfs.admin.formatting import table
from dfs.cli import output, sizes
from dfs.cli.exits import Exit
from dfs.cli.numbers import Count
from dfs.cli.paths import in_cluster
from dfs.cli.target import (
    CommandSession,
    SilentShards,
    Target,
    cluster_options,
    in_session,
    shard_filter,
)
from dfs.client import Client
from dfs.config.key_file import CREDENTIAL_NAME, CREDENTIAL_NAME_RULE
from dfs.errors import Code, Failure, printable
from dfs.messages.cluster import GetMasters
from dfs.messages.common import Credentials
from dfs.messages.credentials import (
    CreateCredential,
    Credential,
    CredentialState,
    LimitCredential,
    RateLimits,
    ResumeCredential,
    RevokeCredential,
    Role,
)

ID_MAX = 2**32 - 2
LIMIT_MAX = 2**53


def _name(_ctx: click.Context, _parameter: click.Parameter, value: str) -> str:
    if not CREDENTIAL_NAME.fullmatch(value):
        raise click.BadParameter(f"{value!r}: {CREDENTIAL_NAME_RULE}.")
    return value


def _user(
    _ctx: click.Context, _parameter: click.Parameter, value: str | None
) -> Credentials | None:
    if value is None:
        return None
    if not re.fullmatch(r"[0-9]{1,10}:[0-9]{1,10}(,[0-9]{1,10})*", value):
        raise click.BadParameter(f"{value!r}: write numbers, such as 1000:1000 or 1000:1000,2000.")
    uid, gid, *groups = map(int, re.split("[:,]", value))
    if max(uid, gid, *groups) > ID_MAX:
        raise click.BadParameter(f"{value!r}: the highest id is {ID_MAX}.")
    return Credentials(uid, gid, tuple(groups))


def _rate(_ctx: click.Context, _parameter: click.Parameter, value: str | None) -> int | None:
    return None if value is None else min(sizes.size(value.removesuffix("/s")), LIMIT_MAX)


def _limit_options[F: Callable[..., Any]](function: F) -> F:
    """Add an option for each field of `RateLimits`."""
    options = (
        click.option(
            "--connections",
            type=Count(min=1, max=LIMIT_MAX),
            metavar="N",
            help=f"Connections to each server; {RateLimits().connections} for a new credential.",
        ),
        click.option(
            "--bytes-per-s",
            callback=_rate,
            metavar="SIZE",
            help="Data read and written in a second, such as 100M; 0: no limit.",
        ),
        click.option(
            "--requests-per-s",
            type=Count(min=0, max=LIMIT_MAX),
            metavar="N",
            help="Requests to the masters in a second; 0: no limit.",
        ),
    )
    for option in options:
        function = option(function)
    return function


def _changed(limits: RateLimits, options: dict[str, int | None]) -> RateLimits:
    return replace(limits, **{name: value for name, value in options.items() if value is not None})


@click.group("credential")
def command() -> None:
    """Keys for clients that open one volume, or give one role.

    These commands need the cluster key. See docs/operate/tenants.md.
    """


@command.command("create")
@cluster_options
@click.argument("name", callback=_name)
@click.option("--volume", metavar="PATH", help="The volume that its clients see as /.")
@click.option(
    "--role",
    type=click.Choice(["monitor", "operator"]),
    help="In place of a volume: read the health, or also maintain the cluster.",
)
@click.option("--read-only", is_flag=True, help="Allow no changes.")
@click.option("--root-squash", is_flag=True, help="Treat root as the user nobody.")
@click.option(
    "--user", callback=_user, metavar="UID:GID[,GID...]", help="Treat everybody as this user."
)
@_limit_options
@click.option("--output", "key_path", metavar="FILE", help="The new key file; default: NAME.key.")
@click.option("--client-config", metavar="FILE", help="Also write a client.toml that uses it.")
def create_command(
    target: Target,
    /,
    name: str,
    volume: str | None,
    role: str | None,
    read_only: bool,
    root_squash: bool,
    user: Credentials | None,
    key_path: str | None,
    client_config: str | None,
    **limits: int | None,
) -> int:
    """Create the credential NAME, and write its secret to a new file.

    The cluster does not keep the secret. Its rights cannot be changed later, but its limits can.
    """
    if bool(volume) == bool(role):
        raise click.UsageError("give either --volume or --role.")
    if role and (read_only or root_squash or user):
        raise click.UsageError("--read-only, --root-squash and --user need --volume.")
    if root_squash and user:
        raise click.UsageError("give either --root-squash or --user.")
    if key_path == "-" or client_config == "-":
        raise click.UsageError("name a file: a credential is not printed.")
    key_file = key_path or os.path.join(os.path.dirname(client_config or ""), f"{name}.key")

    async def work(session: CommandSession) -> int:
        inode = 0
        if volume:
            inode = await volumes.prepare(session, await in_cluster(session, volume, "setting"))
        credential = Credential(
            name=name,
            number=credentials.new_number(session.env.random),
            role=Role(role or Role.VOLUME),
            volume=inode,
            read_only=read_only,
            root_squash=root_squash,
            user=user,
        )
        await _create(session, credential, _changed(RateLimits(), limits), key_file, client_config)
        written = f"{key_file} and {client_config}" if client_config else key_file
        output.line(f"credential {name} is created: copy {printable(written)} to its clients")
        return Exit.OK

    return target.run(work)


async def _create(
    session: CommandSession,
    credential: Credential,
    limits: RateLimits,
    key_file: str,
    client_config: str | None,
) -> None:
    first, *others = await credentials.shards_for(session.client, credential)
    masters = (await first.cluster_call(GetMasters())).addresses
    about = credential.name, credential.volume, masters if first.shard else ()
    secret = credentials.new_secret(session.env.random, *about)
    with ExitStack() as undo:
        _write_new(key_file, secret + b"\n", 0o600, undo)
        if client_config:
            text = _configuration(first, masters, key_file, client_config)
            _write_new(client_config, os.fsencode(text), 0o644, undo)
        removal = undo.pop_all()
    request = CreateCredential(credential, credentials.verifier_of(secret), limits)
    try:
        await first.cluster_call(request)
    except Failure as failure:
        if not failure.retryable:  # otherwise the masters may have it
            removal.close()
        raise
    for shard in others:
        await shard.cluster_call(request)


def _configuration(client: Client, masters: tuple[str, ...], key_file: str, path: str) -> str:
    return tomli_w.dumps(
        {
            "cluster": client.shared.config.cluster,
            "key_file": _seen_from(path, key_file),
            "masters": list(masters),
            **({"shard": client.shard} if client.shard else {}),
        }
    )


def _seen_from(configuration: str, key_file: str) -> str:
    """A key file beside the configuration has a relative path, so both can be copied anywhere."""
    directory, name = os.path.split(os.path.abspath(key_file))
    is_beside = directory == os.path.dirname(os.path.abspath(configuration))
    return name if is_beside else os.path.join(directory, name)


def _write_new(path: str, content: bytes, mode: int, undo: ExitStack) -> None:
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    except FileExistsError:
        raise Failure(Code.CONFIG, f"{path} exists: remove it, or name another file") from None
    undo.callback(os.unlink, path)
    with open(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(descriptor)


@command.command("list")
@in_session
@shard_filter
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> int:
    """Show all credentials: their state, rights, limits and sessions."""
    silent = SilentShards(session)
    found = await credentials.listed(session, silent.add)
    rows = [["name", "state", "since", "sessions", "rights", "limits"]]
    for one in found:
        since = output.timestamp(one.record.changed_ns)
        rows.append(
            [
                one.name,
                one.record.state,
                since,
                str(one.sessions),
                printable(one.rights),
                one.limits,
            ]
        )
    output.result([one.as_dict() for one in found], table(rows, right=frozenset({3})), as_json)
    return silent.exit_code()


@command.command("limit")
@in_session
@shard_filter
@click.argument("name", callback=_name)
@_limit_options
async def limit_command(session: CommandSession, /, name: str, **limits: int | None) -> None:
    """Change the limits of NAME, for all its clients together. They apply within seconds."""
    known = {one.name: one.record.limits for one in await credentials.listed(session)}
    changed = _changed(known.get(name, RateLimits()), limits)
    for shard in await credentials.in_use(session.client, name):
        await shard.cluster_call(LimitCredential(name, changed))
    output.line(f"credential {name}: {credentials.limits_text(changed)}")


@command.command("revoke")
@in_session
@click.argument("name", callback=_name)
async def revoke_command(session: CommandSession, name: str) -> None:
    """Revoke NAME for good. Its clients lose what they have not synced.

    Returns when no server accepts it any more, which takes about seven seconds if it is in use.
    """
    await credentials.revoke(session, name)
    output.line(f"credential {name} is revoked")


@command.command("resume")
@in_session
@shard_filter
@click.argument("names", nargs=-1)
@click.option("--all", "every", is_flag=True, help="Resume all suspended credentials.")
async def resume_command(session: CommandSession, names: tuple[str, ...], every: bool) -> None:
    """Accept credentials again that a recovery of the masters has suspended.

    First revoke those again that were revoked after the dump was made.
    """
    if bool(names) == every:
        raise click.UsageError("give either names or --all.")
    if every:
        found = await credentials.listed(session)
        names = tuple(one.name for one in found if one.record.state is CredentialState.SUSPENDED)
    for name in names:
        await resume(session, name)


async def resume(session: CommandSession, name: str) -> None:
    is_active = False
    for shard in await credentials.in_use(session.client, name):
        if await credentials.is_of_old_copy(session.client, shard, name):
            await shard.cluster_call(RevokeCredential(name), may_last=True)
            output.line(f"the old key of {name} is revoked: its volume left shard {shard.shard}")
        else:
            await shard.cluster_call(ResumeCredential(printable(name)))
            is_active = True
    if is_active:
        output.line(f"credential {name} is active")
