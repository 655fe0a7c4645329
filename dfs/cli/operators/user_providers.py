"""`dfs user provider`: the providers of OpenID Connect through which people log in."""

import re
import sys
from typing import Any

import click
from msgspec.structs import asdict

from dfs.cli import output
from dfs.cli.operators.accounts import managing, people_of
from dfs.cli.target import CommandSession
from dfs.config import text_file
from dfs.errors import Code, Failure
from dfs.gateway.accounts.registry import Registry, refusal
from dfs.gateway.identity import tokens
from dfs.gateway.identity.identities import Identities
from dfs.gateway.identity.providers import Provider
from dfs.net.http.json_client import is_private

_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group("provider")
def command() -> None:
    """Let people log in through OpenID Connect."""


def _identities(session: CommandSession) -> Identities:
    return Identities(session.env, session.client, people_of(session))


async def _named(identities: Identities, name: str) -> Provider:
    if (provider := await identities.providers.documents.read(name)) is None:
        raise refusal(f"there is no provider {name!r}: `dfs user provider list` shows all")
    return provider


def read_secret(what: str) -> str:
    """Return a line of standard input, or ask for it."""
    if sys.stdin.isatty():
        return str(click.prompt(what, hide_input=True, err=True))
    if not (secret := text_file.read_secret(sys.stdin.buffer).strip()):
        raise click.UsageError(f"{what} is missing: standard input is empty.")
    return secret


@command.command("add")
@managing
@click.argument("name")
@click.option("--issuer", required=True, metavar="URL", help="Exactly as the provider names it.")
@click.option("--client-id", required=True, help="The id that the provider has given to dfs.")
@click.option("--secret-stdin", is_flag=True, help="Read the client's secret from standard input.")
@click.option("--label", default="", help="The text on the login button; by default NAME.")
@click.option("--create-accounts", "creates", is_flag=True, help="For whoever it vouches for.")
@click.option("--trust-email", "trusts_email", is_flag=True, help="Take unverified addresses, too.")
@click.option("--require-group", "required", multiple=True, help="Only its members may log in.")
@click.option("--group", "pairs", multiple=True, metavar="THEIRS=OURS", help="Follow a group.")
@click.option("--admin-group", "admins", multiple=True, help="Just its members are administrators.")
@click.option("--groups-claim", default="groups", show_default=True, help="Where groups are named.")
@click.option("--scopes", default="openid profile email", show_default=True)
@click.option(
    "--keys", "keys_file", metavar="FILE", help="Its public keys (JWKS); it is not asked."
)
async def add_command(
    session: CommandSession,
    registry: Registry,
    /,
    name: str,
    secret_stdin: bool,
    pairs: tuple[str, ...],
    keys_file: str | None = None,
    **given: Any,
) -> None:
    """Add a provider, or replace the options of one. Its secret stays unless a new one is given."""
    identities, groups = _identities(session), dict[str, int]()
    if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,31}", name):
        raise refusal(f"{name!r} cannot be a provider's name: use up to 32 of a-z, 0-9 and -")
    if not is_private(given["issuer"]) or "openid" not in given["scopes"].split():
        raise refusal(
            "the issuer needs https:// (http:// only on localhost), and the scopes `openid`"
        )
    for other in (await identities.providers.documents.all()).values():
        if (other.name == name) != (other.issuer == given["issuer"]):
            raise refusal(
                f"{other.name} has the issuer {other.issuer}: change that one, or remove it"
            )
    old = await identities.providers.documents.read(name)
    secret = read_secret("The client's secret") if secret_stdin else old.secret if old else ""
    if not all(all(pair.rpartition("=")) for pair in pairs):
        raise refusal("--group takes the provider's name and ours, as in Design=design")
    if keys_file is not None:
        given |= {"keys": _key_set_in(keys_file), "for_programs": True}
    else:
        found = await identities.open_id.discover(Provider(name, **given))
        given["for_programs"] = not (found.authorization_endpoint and found.token_endpoint)
    for theirs, _, ours in (pair.rpartition("=") for pair in pairs):
        groups[theirs] = await registry.gid_for(ours)
    provider = Provider(name, secret=secret, groups=groups, **given)
    await identities.providers.documents.put(name, lambda _: provider)
    if provider.for_programs:
        output.remark(f"{name} has no login: programs exchange its tokens for S3 keys")
    else:
        output.remark(f"at the provider, allow the redirect to GATEWAY/login/with/{name}/back")


def _key_set_in(path: str) -> str:
    try:
        return tokens.public_key_set(text_file.decode(text_file.read(path, "the keys")))
    except ValueError as error:
        raise refusal(f"the keys {path}: {error}") from None


@command.command("list")
@managing
@_json_option
async def list_command(session: CommandSession, registry: Registry, as_json: bool) -> None:
    """Show the providers, and the accounts that are linked to them."""
    providers, listed, lines = people_of(session).providers, list[dict[str, Any]](), list[str]()
    for provider in (await providers.documents.all()).values():
        people: list[dict[str, Any]] = [
            {"name": await registry.accounts.shown(one.uid), "subject": one.subject}
            | {"checked": output.timestamp(one.checked_ns), "refused": one.is_refused}
            | {"doubt": one.doubt}
            async for _, one in providers.identities.each()
            if one.provider == provider.name
        ]
        listed.append(asdict(provider) | {"secret": bool(provider.secret), "people": people})
        rows = [
            [
                "",
                one["name"],
                one["subject"],
                "refused" if one["refused"] else f"checked {one['checked']}",
                one["doubt"],
            ]
            for one in people
        ]
        lines += f"{provider.name}  {provider.issuer}", *(output.table(rows) if rows else ())
    output.result(listed, lines, as_json)


@command.command("remove")
@managing
@click.argument("name")
async def remove_command(session: CommandSession, _registry: Registry, name: str) -> None:
    """Remove a provider. Its accounts stay, and are no longer checked."""
    identities = _identities(session)
    await _named(identities, name)
    count = await identities.providers.unlink(provider=name)
    await identities.providers.documents.remove(name)
    output.remark(
        f"{output.counted(count, 'account')} unlinked: `dfs user invite` gives a password"
    )


@command.command("link")
@managing
@click.argument("name")
@click.argument("account")
@click.argument("subject")
async def link_command(
    session: CommandSession, registry: Registry, name: str, account: str, subject: str
) -> None:
    """Let the provider's SUBJECT log in as an existing ACCOUNT."""
    identities, uid = _identities(session), (await registry.named(account)).uid
    try:
        await identities.link(await _named(identities, name), subject, uid)
    except Failure as failure:
        is_taken = failure.code is Code.UNAUTHENTICATED
        raise refusal(f"{failure.message}: unlink that first") if is_taken else failure from None


@command.command("unlink")
@managing
@click.argument("name")
@click.argument("account")
async def unlink_command(
    session: CommandSession, registry: Registry, name: str, account: str
) -> None:
    """Take an account away from a provider."""
    uid = (await registry.named(account)).uid
    if not await people_of(session).providers.unlink(uid=uid, provider=name):
        raise refusal(f"{account} is not linked to {name!r}: `dfs user provider list` shows who is")


@command.command("check")
@managing
async def check_command(session: CommandSession, _registry: Registry) -> None:
    """Ask the providers about all their people now, as a gateway does hourly."""
    if problems := await _identities(session).check_all():
        text = "; ".join(f"{name} cannot be asked: {why}" for name, why in problems.items())
        raise Failure(Code.UNAVAILABLE, text)
