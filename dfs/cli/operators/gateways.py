"""What `dfs s3 run` and `dfs web run` share: their options, and starting the process."""

from __future__ import annotations

import re
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any, NoReturn

import click

from dfs.cli.target import Target
from dfs.daemon.garbage import in_short_pauses
from dfs.daemon.process import log_as, run_process
from dfs.daemon.reloading import Reloading
from dfs.net.http.proxies import Network
from dfs.net.http.tls import Certificate
from dfs.runtime.real import RealEnv
from dfs.runtime.real.sd_notify import Ready

if TYPE_CHECKING:
    from dfs.gateway.common.process import Listening
    from dfs.gateway.s3.process import Wanted
_ORIGIN = re.compile(r"https?://([a-z0-9.-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5})?")
_BASE = re.compile(r"(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*")


def gateway_options[F: Callable[..., Any]](listen: str) -> Callable[[F], F]:
    """Decorator: the options of both gateways. `listen` is the default address."""
    file, address = click.Path(dir_okay=False), "HOST:PORT"
    options = (
        click.option("--listen", default=listen, show_default=True, metavar=address),
        click.option("--tls-cert", type=file, help="A certificate chain, for HTTPS."),
        click.option("--tls-key", type=file, help="Its key."),
        click.option(
            "--metrics-listen", default="", metavar=address, help="Where to show /metrics."
        ),
        click.option("--verbose", is_flag=True, help="Log debug lines too."),
    )

    def decorate(function: F) -> F:
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


def networks(
    _context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]
) -> tuple[Network, ...]:
    """Read the addresses or networks of an option."""
    try:
        return tuple(ip_network(one) for one in values)
    except ValueError as error:
        raise click.BadParameter(f"{error}. Say 10.0.0.7 or 10.0.0.0/24.") from None


def public_url(_context: click.Context, _parameter: click.Parameter, text: str) -> str:
    """Return an address as browsers spell it."""
    scheme, _, rest = text.removesuffix("/").partition("://")
    host, slash, path = rest.partition("/")
    origin = f"{scheme}://{host}".lower()
    if text and not (_ORIGIN.fullmatch(origin) and _BASE.fullmatch(slash + path)):
        raise click.BadParameter("Give scheme, host and perhaps a path: https://example.org/files.")
    port = ":443" if origin.startswith("https:") else ":80"
    return text and origin.removesuffix(port) + slash + path


def certificate_of(tls_cert: str | None, tls_key: str | None) -> tuple[str, str] | None:
    """Return the paths of chain and key, if they were given."""
    if (tls_cert is None) != (tls_key is None):
        raise click.UsageError("--tls-cert and --tls-key belong together.")
    return (tls_cert, tls_key) if tls_cert and tls_key else None


def run_gateway(
    target: Target,
    name: str,
    run: Callable[..., Awaitable[None]],
    wanted: Listening | Wanted,
    *,
    verbose: bool,
    has_waiters: bool = False,
) -> NoReturn:
    """Be the process of a gateway until SIGTERM. `run` is that of its module `process`.

    `has_waiters`: thousands of its requests may wait at once.
    """
    reloading = Reloading(partial(target.settings, log_level="debug" if verbose else None))
    log_as(name, reloading.config)
    if wanted.certificate:  # new connections use new files anyway, but mistakes must be reported
        reloading.also.append(partial(Certificate, *wanted.certificate))
    env = RealEnv(name)
    serve = partial(run, env, reloading.config, wanted, task_status=Ready())
    main = partial(in_short_pauses, env.clock, serve) if has_waiters else serve
    sys.exit(run_process(main, reload=partial(reloading.again, env)))
