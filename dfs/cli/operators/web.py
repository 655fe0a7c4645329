"""`dfs web`: the gateway for browsers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs.cli.operators.gateways import certificate_of, gateway_options, networks, run_gateway
from dfs.cli.target import Target, cluster_options

if TYPE_CHECKING:
    from dfs.http.proxies import Network

LISTEN = "127.0.0.1:8080"


@click.group("web")
def command() -> None:
    """Serve the same files to browsers, and to scripts by REST.

    `dfs user` makes the accounts with which people log in.
    """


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
def run_command(
    target: Target,
    listen: str,
    tls_cert: str | None,
    tls_key: str | None,
    proxies: tuple[Network, ...],
    metrics_listen: str,
    verbose: bool,
) -> None:
    """Run one gateway in the foreground until SIGTERM. Any number may serve one cluster.

    Off localhost it needs a certificate or a proxy. SIGHUP has it read its configuration and its
    certificate again.
    """
    from dfs.http.process import Listening
    from dfs.http.proxies import Proxies
    from dfs.web import process

    certificate = certificate_of(tls_cert, tls_key)
    if not (certificate or proxies or _is_local(listen)):
        remedy = "give --tls-cert and --tls-key, or --proxy ADDRESS"
        raise click.UsageError(f"On {listen} passwords would travel unencrypted: {remedy}.")
    wanted = Listening(listen, certificate, metrics_listen, Proxies(proxies))
    run_gateway(target, "web", process.run, wanted, verbose=verbose)


def _is_local(listen: str) -> bool:
    from ipaddress import ip_address

    host = listen.rpartition(":")[0].strip("[]")
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
