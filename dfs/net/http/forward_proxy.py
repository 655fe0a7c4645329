"""Chooses the proxy of an outgoing connection by HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY.

A variable in lower case comes first, as with curl. A loopback address is never sent to a proxy on
another machine, where it would mean that machine. No error shows a proxy's password.
"""

import errno
import ipaddress
import os
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

from dfs.config import text_file

# A password may have any character, since people rarely percent-encode it.
_PROXY = re.compile(
    r"(?:(?P<scheme>\w+)://)?(?:(?P<credentials>.*)@)?"
    r"(?P<host>[-\w.]+|\[[0-9A-Fa-f:.]+\])(?::(?P<port>[0-9]{1,5}))?/?"
)
_WITH_PORT = re.compile(r"(\[.*\]|[^:]*):([0-9]{1,5})")
PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True)
class ForwardProxy:
    """A proxy, and the `headers` that log in at it. An IPv6 `host` has brackets."""

    scheme: str
    host: str
    port: int
    headers: Mapping[str, str] = field(repr=False)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    def error(self, cause: str) -> OSError:
        return OSError(errno.EHOSTUNREACH, f"the proxy {self.address}: {cause}")

    def refusal(self, status: int) -> OSError:
        if status == 407:
            return self.error("it answers 407: put the right USER:PASSWORD@ into its URL")
        return self.error(f"it answers {status}: allow the host there, or add it to NO_PROXY")


def proxy_for(scheme: str, host: str, port: int) -> ForwardProxy | None:
    """Return the proxy for a server, or None. Raises OSError if its variable is unusable."""
    host = host.lower().strip("[]").removesuffix(".")
    exceptions = re.split(r"[\s,;]+", _variable("no_proxy").lower())
    if any(_matches(entry, host, port) for entry in exceptions if entry):
        return None
    name = f"{scheme}_proxy"
    if value := _variable(name):
        proxy = _parse(value)
        if proxy is None and not is_loopback(host):
            form = "http://[USER:PASSWORD@]HOST:PORT"
            raise OSError(errno.EINVAL, f"{name.upper()} names no HTTP proxy: write {form}")
    else:
        proxy = _parse(_variable("all_proxy"))  # it often names a SOCKS proxy for other programs
    if proxy is not None and is_loopback(host) and not is_loopback(proxy.host):
        return None
    return proxy


def is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def _variable(name: str) -> str:
    return text_file.cleaned(os.environ.get(name, os.environ.get(name.upper(), "")))


def _parse(value: str) -> ForwardProxy | None:
    found = _PROXY.fullmatch(value)
    if found is None:
        return None
    scheme = (found["scheme"] or "http").lower()
    if scheme not in PORTS:
        return None
    port = int(found["port"] or PORTS[scheme])
    headers = {}
    if found["credentials"]:
        user, _, password = os.fsencode(found["credentials"]).partition(b":")
        encoded = b64encode(unquote_to_bytes(user + b":" + password))
        headers["Proxy-Authorization"] = f"Basic {encoded.decode()}"
    return ForwardProxy(scheme, found["host"], port, headers) if 0 < port < 1 << 16 else None


def _matches(entry: str, host: str, port: int) -> bool:
    """Whether an entry of NO_PROXY names the server: `*`, a domain, an address or a network."""
    if with_port := _WITH_PORT.fullmatch(entry):
        return int(with_port[2]) == port and _matches(with_port[1], host, port)
    if entry == "*":
        return True
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    except ValueError:
        domain = entry.removeprefix("*").strip(".")
        return host == domain or host.endswith(f".{domain}")
