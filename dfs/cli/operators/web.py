"""`dfs web`: the gateway for browsers."""

import os
from functools import partial
from typing import Any

import click

from dfs.cli import output
from dfs.cli.operators import gateway_limits, web_mail
from dfs.cli.operators.accounts import managing
from dfs.cli.operators.gateways import (
    certificate_of,
    gateway_options,
    networks,
    public_url,
    run_gateway,
)
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.gateway.accounts.registry import Registry, refusal
from dfs.gateway.accounts.shares import Share
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.web.sharing.share_rights import ShareRights
from dfs.net.http.proxies import Network, Proxies

LISTEN = "127.0.0.1:8080"
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group("web")
def command() -> None:
    """Serve the same files to browsers, and to scripts by REST.

    `dfs user` makes the accounts with which people log in.
    """


command.add_command(web_mail.command)
command.add_command(gateway_limits.limit_caches)


@command.command("run")
@cluster_options
@gateway_options(LISTEN)
@click.option(
    "--proxy",
    "proxies",
    multiple=True,
    metavar="ADDRESS",
    callback=networks,
    help="The address or network of a proxy that does HTTPS: its X-Forwarded headers count.",
)
@click.option(
    "--url", default="", callback=public_url, help="The public address, which may have a path."
)
def run_command(
    target: Target,
    listen: str,
    tls_cert: str | None,
    tls_key: str | None,
    proxies: tuple[Network, ...],
    metrics_listen: str,
    url: str,
    verbose: bool,
) -> None:
    """Run one gateway in the foreground until SIGTERM. Any number may serve one cluster.

    Off localhost it needs a certificate or a proxy. SIGHUP has it read its configuration and its
    certificate again.
    """
    from dfs.gateway.common.process import Listening
    from dfs.gateway.web import process
    from dfs.gateway.web.authentication import is_loopback

    certificate = certificate_of(tls_cert, tls_key)
    if not (certificate or proxies or is_loopback(listen)):
        remedy = "give --tls-cert and --tls-key, or --proxy ADDRESS"
        raise click.UsageError(f"On {listen} passwords would travel unencrypted: {remedy}.")
    wanted = Listening(listen, certificate, metrics_listen, Proxies(proxies))
    run = partial(process.run, url=url)
    run_gateway(target, "web", run, wanted, verbose=verbose, has_waiters=True)


@command.group("share")
def share_group() -> None:
    """The shares and public links of all people."""


share_group.add_command(gateway_limits.limit_link)


@share_group.command("list")
@managing
@_json_option
async def list_command(session: CommandSession, registry: Registry, as_json: bool) -> None:
    """Show who shares what with whom."""
    listed = [await _as_dict(session, registry, share) async for share in registry.shares.each()]
    listed.sort(key=lambda one: (one["maker"], one["path"] or ""))
    head = ["id", "maker", "with", "may", "until", "path"]
    output.result(listed, output.table([head, *map(_row, listed)]), as_json)


async def _as_dict(session: CommandSession, registry: Registry, share: Share) -> dict[str, Any]:
    accounts, finder = registry.accounts, AncestryFinder(session.client)
    rights = ShareRights(session.env, session.client, finder, accounts, registry.shares)
    return {
        "share_id": share.id,
        "maker": await accounts.shown(share.maker),
        "user": None if share.user is None else await accounts.shown(share.user),
        "group": None if share.group is None else await accounts.groups.name_of(share.group),
        "is_link": bool(share.digest),
        "has_password": bool(share.password),
        "permission": share.permission,
        "expires": output.timestamp(share.expires_ns) if share.expires_ns else None,
        "path": os.fsdecode(await finder.path_of(await rights.top_of(share))) or None,
        **(await registry.shares.terms_of(share)).as_json(),
    }


def _row(one: dict[str, Any]) -> list[str]:
    link = "link with password" if one["has_password"] else "link"
    receiver = link if one["is_link"] else one["user"] or f"group {one['group']}"
    path = output.shown(os.fsencode(one["path"])) if one["path"] else "(gone)"
    return [one["share_id"], one["maker"], receiver, one["permission"], one["expires"] or "-", path]


@share_group.command("end")
@managing
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
async def end_command(_session: CommandSession, registry: Registry, ids: tuple[str, ...]) -> None:
    """End shares, on all gateways at once. If one of them does not exist, none is ended."""
    found = []
    for id in ids:
        if (share := await registry.shares.find(id)) is None:
            raise refusal(f"there is no share {id!r}: `dfs web share list` shows all")
        found.append(share)
    for share in found:
        await registry.shares.remove(share)


@command.command("links")
@managing
@click.argument("wanted", type=click.Choice(("allow", "forbid")), required=False)
@_json_option
async def links_command(
    session: CommandSession, registry: Registry, wanted: str | None, as_json: bool
) -> None:
    """Allow or forbid public links, or show which it is.

    While they are forbidden none can be made, and those that exist open nothing.
    """
    if wanted:
        await registry.shares.set_links(allowed=wanted == "allow")
    is_allowed = await registry.shares.allows_links()
    text = f"public links are {'allowed' if is_allowed else 'forbidden'}"
    output.result({"allowed": is_allowed}, [text], as_json)
