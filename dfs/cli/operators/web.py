"""`dfs web`: the gateway for browsers."""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING

import click

from dfs.cli.operators.s3 import networks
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
@click.option("--listen", default=LISTEN, show_default=True, metavar="HOST:PORT")
@click.option("--tls-cert", type=click.Path(dir_okay=False), help="A certificate chain, for HTTPS.")
@click.option("--tls-key", type=click.Path(dir_okay=False), help="Its key.")
@click.option(
    "--proxy",
    "proxies",
    multiple=True,
    metavar="ADDRESS",
    callback=networks,
    help="The address or network of a proxy that does HTTPS: its X-Forwarded headers count.",
)
@click.option("--verbose", is_flag=True, help="Log debug lines too.")
def run_command(
    target: Target,
    listen: str,
    tls_cert: str | None,
    tls_key: str | None,
    proxies: tuple[Network, ...],
    verbose: bool,
) -> None:
    """Run one gateway in the foreground until SIGTERM. Any number may serve one cluster.

    Off localhost it needs a certificate or a proxy. SIGHUP has it read its configuration and its
    certificate again.
    """
    if (tls_cert is None) != (tls_key is None):
        raise click.UsageError("--tls-cert and --tls-key belong together.")
    if not (tls_cert or proxies or _is_local(listen)):
        remedy = "give --tls-cert and --tls-key, or --proxy ADDRESS"
        raise click.UsageError(f"On {listen} passwords would travel unencrypted: {remedy}.")
    _serve(target, listen, (tls_cert, tls_key) if tls_cert and tls_key else None, proxies, verbose)


def _is_local(listen: str) -> bool:
    from ipaddress import ip_address

    host = listen.rpartition(":")[0].strip("[]")
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _serve(
    target: Target,
    listen: str,
    certificate: tuple[str, str] | None,
    proxies: tuple[Network, ...],
    verbose: bool,
) -> None:
    from dfs.http.proxies import Proxies
    from dfs.http.tls import Certificate
    from dfs.process import log_as, run_process
    from dfs.reloading import Reloading
    from dfs.runtime.real import RealEnv
    from dfs.runtime.real.manager import Ready
    from dfs.web import process

    reloading = Reloading(partial(target.settings, log_level="debug" if verbose else None))
    settings, wanted = reloading.config, process.Wanted(listen, certificate, Proxies(proxies))
    log_as("web", settings)
    if certificate:  # new connections use new files by themselves, but mistakes must be reported
        reloading.also.append(partial(Certificate, *certificate))
    env = RealEnv("web")
    serve = partial(process.run, env, settings, wanted, task_status=Ready())
    sys.exit(run_process(serve, reload=partial(reloading.again, env)))
