"""`dfs user`: the accounts with which people log in to the web gateway."""

import os
import stat
import sys
from collections.abc import Callable
from pathlib import PurePosixPath
from typing import Any

import click

from dfs.cli import output
from dfs.cli.operators import gateway_limits, user_providers
from dfs.cli.operators.accounts import managing, people_of, run_managed
from dfs.cli.paths import in_cluster
from dfs.cli.progress import shown_progress
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.config import text_file
from dfs.gateway.accounts import passwords
from dfs.gateway.accounts.accounts import Account, Role
from dfs.gateway.accounts.invitations import Invitations
from dfs.gateway.accounts.passwords import Passwords
from dfs.gateway.accounts.registry import Registry, home_names, refusal
from dfs.gateway.accounts.team_folders import make_team_folder
from dfs.gateway.identity import handover
from dfs.gateway.identity.management import ENABLED, NO_SECOND_FACTOR
from dfs.messages.common import Attributes

ROLES = click.Choice(("admin", "user", "guest"))
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")
_url_option = click.option(
    "--url", envvar="DFS_WEB_URL", default="", help="The gateway's address (or DFS_WEB_URL)."
)


@click.group("user")
def command() -> None:
    """Accounts for the web gateway, each for a user of the file system."""


command.add_command(user_providers.command)
command.add_command(gateway_limits.limit_account)


async def _point_out_new_name(session: CommandSession, uid: int, old: str) -> None:
    if old not in (new := await people_of(session).keys.name_of(uid), f"uid-{uid}", ""):
        output.remark(f"S3 calls this user {new} now: change the bucket policies that name {old}")


def _details[F: Callable[..., Any]](function: F) -> F:
    """Decorator: the options that `create` and `set` share."""
    for option in (
        click.option("--password-stdin", is_flag=True, help="Read a password from standard input."),
        click.option("--full-name", help="The name that pages show, in any script."),
        click.option("--email", help="For mail, and in S3's access control lists."),
        click.option("--home", metavar="PATH", help="Made if missing; at first /home/NAME."),
        click.option("--groups", metavar="A,B", help="Names or gids; a new name makes a group."),
    ):
        function = option(function)
    return function


def _read_password() -> str:
    if sys.stdin.isatty():
        typed = str(click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True))
    else:
        typed = text_file.read_secret(sys.stdin.buffer)
    password = typed.rstrip("\r\n")
    if not passwords.is_acceptable(password):
        raise click.UsageError(f"{passwords.RULE} Choose another one.")
    return password


async def _folder(session: CommandSession, text: str) -> str:
    """Return the cluster's path of a home or a team folder."""
    path = os.fsdecode(await in_cluster(session, text, "any"))
    return path if path == text else str(PurePosixPath(path))


async def _values(session: CommandSession, password: str, **options: Any) -> dict[str, Any]:
    """Check the options, and return the fields of an account that they set."""
    if options.get("home"):
        options["home"] = await _folder(session, options["home"])
    values = await people_of(session).checked(**options)
    if password:
        values |= {"password": await Passwords(session.env).hash(password), "invitation": ""}
    return values


async def _as_dict(registry: Registry, account: Account) -> dict[str, Any]:
    """An account without its secrets."""
    return {
        "name": account.name,
        "full_name": await registry.accounts.full_names.of(account.uid),
        "uid": account.uid,
        "gid": account.gid,
        "groups": [await registry.accounts.groups.name_of(gid) for gid in account.groups],
        "role": account.role,
        "home": account.home,
        "email": account.email,
        "enabled": account.enabled,
        "suspended": account.is_suspended,
        "has_password": bool(account.password),
        "has_second_factor": bool(account.factor),
    }


async def _invite(
    session: CommandSession, registry: Registry, uid: int, url: str
) -> dict[str, str]:
    secret, ends_ns = await Invitations(session.env, registry.accounts).make(uid)
    link = f"{url.rstrip('/')}/invite/{secret}"
    return {"invitation": link, "expires": output.timestamp(ends_ns)}


def _print_invitation(name: str, invitation: dict[str, str]) -> None:
    output.remark(f"with this link {name} chooses a password, once, until {invitation['expires']}")
    if invitation["invitation"].startswith("/"):
        output.remark("put the gateway's address before it, or give --url")
    output.line(invitation["invitation"])


@command.command("create")
@cluster_options
@click.argument("name")
@click.option(
    "--uid", type=click.IntRange(0, 2**32 - 2), help="Default: the local one, or a new one."
)
@click.option(
    "--gid", type=click.IntRange(0, 2**32 - 2), help="Default: the local one, or the uid."
)
@click.option("--role", type=ROLES, default="user", help="A guest sees only what others share.")
@_details
@_url_option
@_json_option
def create_command(
    target: Target,
    /,
    name: str,
    uid: int | None,
    role: Role,
    password_stdin: bool,
    url: str,
    as_json: bool,
    **details: Any,
) -> int:
    """Make an account and its home. Without a password, print a link to choose one."""
    password = _read_password() if password_stdin else ""

    async def work(session: CommandSession, registry: Registry) -> None:
        await registry.check_name(name)
        people, values = people_of(session), await _values(session, password, **details)
        user = await people.machine.user(name)
        in_s3 = await people.keys.name_of(known) if (known := uid or (user and user.uid)) else ""
        account = await people.create(name, role, uid, values)
        await _point_out_new_name(session, account.uid, in_s3)
        invitation = {} if password else await _invite(session, registry, account.uid, url)
        if as_json:
            output.emit_json(await _as_dict(registry, account) | invitation)
            return
        output.remark(f"{name} has uid {account.uid} and the home {account.home or '(none)'}")
        if invitation:
            _print_invitation(name, invitation)

    return run_managed(target, work)


@command.command("list")
@managing
@_json_option
async def list_command(_session: CommandSession, registry: Registry, as_json: bool) -> None:
    """Show all accounts."""
    accounts = sorted(await registry.accounts.all(), key=lambda account: account.name)
    listed = [await _as_dict(registry, account) for account in accounts]
    head = ["name", "uid", "role", "groups", "home", "login", "full name"]
    output.result(listed, output.table([head, *map(_row, listed)]), as_json)


def _row(one: dict[str, Any]) -> list[str]:
    login = "password and second factor" if one["has_second_factor"] else "password"
    login = (
        "disabled"
        if not one["enabled"]
        else login
        if one["has_password"]
        else "invited or by a provider"
    )
    login = "suspended" if one["suspended"] else login
    groups = ",".join(one["groups"]) or "-"
    return [
        one["name"],
        str(one["uid"]),
        one["role"],
        groups,
        one["home"] or "-",
        login,
        one["full_name"],
    ]


@command.command("set")
@cluster_options
@click.argument("who", metavar="NAME")
@click.option("--name", help="A new name.")
@click.option("--role", type=ROLES, help="A guest sees only what others share.")
@_details
@click.option("--enable", is_flag=True, help="Undo `disable`.")
@click.option("--no-second-factor", is_flag=True, help="For a user whose phone is lost.")
@_json_option
def set_command(
    target: Target,
    /,
    who: str,
    password_stdin: bool,
    enable: bool,
    no_second_factor: bool,
    as_json: bool,
    **details: Any,
) -> int:
    """Change an account. A new password logs out its browsers."""
    password = _read_password() if password_stdin else ""
    if enable:
        details |= ENABLED
    if no_second_factor:
        details |= NO_SECOND_FACTOR

    async def work(session: CommandSession, registry: Registry) -> None:
        old = await registry.named(who)
        if details["name"] not in (None, who):
            await registry.check_name(details["name"])
        people = people_of(session)
        in_s3 = await people.keys.name_of(old.uid)
        account = await people.change(old, await _values(session, password, **details))
        await _point_out_new_name(session, old.uid, in_s3)
        if as_json:
            output.emit_json(await _as_dict(registry, account))

    return run_managed(target, work)


@command.command("disable")
@managing
@click.argument("name")
@_json_option
async def disable_command(
    session: CommandSession, registry: Registry, name: str, as_json: bool
) -> None:
    """Log a user out, and disable the password, tokens and S3 keys."""
    account = await registry.named(name)
    await people_of(session).disable(account.uid)
    if as_json:
        output.emit_json(await _as_dict(registry, account) | {"enabled": False})


@command.command("delete")
@managing
@click.argument("name")
@_json_option
async def delete_command(
    session: CommandSession, registry: Registry, name: str, as_json: bool
) -> None:
    """Delete an account, its sessions and tokens, and disable its S3 keys. Its files stay."""
    account = await registry.named(name)
    for skipped in await people_of(session).delete(account.uid):
        output.fall_short(skipped)
    for warning in await handover.warnings_after_leaving(registry):
        output.remark(f"warning: {warning}")
    if as_json:
        output.emit_json(await _as_dict(registry, account) | {"enabled": False})


@command.command("hand-over")
@managing
@click.argument("name")
@click.option("--to", required=True, metavar="NAME", help="Who gets the files.")
@click.option("--group", default="", help="A group of the receiver that gets access, too.")
@_json_option
async def hand_over_command(
    session: CommandSession, registry: Registry, name: str, to: str, group: str, as_json: bool
) -> None:
    """Give the files of somebody who has left to a colleague.

    The account is disabled, unless it is deleted already. Its home
    becomes the receiver's team folder "Files of NAME". What NAME alone has taken over from
    others goes along.
    """
    leaver, receiver = await handover.find_leaver(registry, name), await registry.named(to)
    path = await handover.hand_over(people_of(session), leaver, receiver, group)
    output.result({"path": path}, [f"{to} has the team folder {path} now"], as_json)
    for warning in await handover.warnings_after_leaving(registry):
        output.remark(f"warning: {warning}")


@command.command("invite")
@managing
@click.argument("name")
@_url_option
@_json_option
@click.option("--mail", is_flag=True, help="Have a gateway send it, instead of printing it.")
async def invite_command(
    session: CommandSession,
    registry: Registry,
    name: str,
    url: str,
    as_json: bool,
    mail: bool = False,
) -> None:
    """Print a link with which a user chooses a password, or resets a forgotten one."""
    account = await registry.named(name)
    if not account.enabled:
        raise refusal(f"{name} is disabled: first `dfs user set {name} --enable`")
    if mail:
        if not (account.email and await registry.notices.outbox.add("invitation", account.uid)):
            raise refusal("that takes the user's --email, and a mail server: `dfs web mail set`")
        return
    invitation = await _invite(session, registry, account.uid, url)
    if as_json:
        output.emit_json({"name": name} | invitation)
    else:
        _print_invitation(name, invitation)


@command.command("folder")
@managing
@click.argument("path")
@click.option("--group", required=True, help="Its name or gid.")
@click.option("-r", "--recursive", is_flag=True, help="Also open what is in it already.")
@_json_option
async def folder_command(
    session: CommandSession,
    registry: Registry,
    path: str,
    group: str,
    recursive: bool,
    as_json: bool,
) -> None:
    """Make a team folder, in which all members of a group may change everything.

    It gets the group, mode 2770 and a default ACL. A folder that
    exists keeps its owner, and what others may do.
    """
    gid = await registry.accounts.groups.gid_of(group)
    if gid is None:
        raise refusal(f"there is no group {group!r}: `dfs user set NAME --groups` makes one")
    folder = await _folder(session, path)
    if not home_names(folder):
        raise refusal("/ cannot be a team folder: give a path such as /teams/design")
    count = linked = 0

    async def note_spared(found: Attributes) -> None:
        nonlocal linked
        linked += stat.S_ISREG(found.mode)

    with shown_progress(quiet=as_json) as progress:
        changed = make_team_folder(
            registry, folder, gid, recursive=recursive, on_spared=note_spared
        )
        async for name, found in changed:
            count += 1
            progress.begin(name, found.size_bytes)
            progress.advance(found.size_bytes)
    if linked:
        text = f"left {output.counted(linked, 'file')} with hard links outside the folder unchanged"
        output.fall_short(f"{text}: `find -type f -links +1` finds such files on a mount")
    if as_json:
        output.emit_json({"path": folder, "gid": gid, "changed": count})


@command.command("export")
@cluster_options
@click.argument("what", type=click.Choice(("passwd", "group")), default="passwd")
@click.option("--mount", default="/", metavar="DIR", help="Where machines mount the cluster.")
@_json_option
def export_command(target: Target, what: str, mount: str, as_json: bool) -> int:
    """Print a file for /var/lib/extrausers, so that other machines know the names.

    The accounts are locked and have no home there, so nobody can log in to a machine by it, not
    with an SSH key either. The comment says where the user's files are.
    """

    if ":" in mount or not mount.isprintable():
        raise click.UsageError(
            "A line of passwd cannot hold that --mount: give a path without ':'."
        )

    async def work(_session: CommandSession, registry: Registry) -> None:
        accounts = sorted(await registry.accounts.all(), key=lambda account: account.uid)
        if what == "passwd":
            rows = [_passwd(account, mount) for account in accounts]
        else:
            rows = _groups(accounts, await registry.accounts.groups.own())
        output.result(rows, [":".join(map(str, row.values())) for row in rows], as_json)

    return run_managed(target, work)


def _passwd(account: Account, mount: str) -> dict[str, object]:
    """sshd takes keys for the password `*`, and reads them from a home that its owner can fill."""
    files = os.path.join(mount, account.home.lstrip("/")) if account.home else ""
    numbers = {"name": account.name, "password": "!", "uid": account.uid, "gid": account.gid}
    return numbers | {"comment": files, "home": "/nonexistent", "shell": "/usr/sbin/nologin"}


def _groups(accounts: list[Account], named: dict[int, str]) -> list[dict[str, object]]:
    names = {account.gid: account.name for account in accounts if account.gid == account.uid}
    rows: list[dict[str, object]] = []
    for gid, name in sorted((names | named).items()):
        members = ",".join(account.name for account in accounts if gid in account.groups)
        rows.append({"name": name, "password": "*", "gid": gid, "members": members})
    return rows
