"""Parses and resolves addresses: `IPv4:port`, `[IPv6]:port` and `hostname:port`."""

import errno
import socket

import trio

# The family, and the address in the form of the socket calls.
Target = tuple[socket.AddressFamily, tuple[str, int] | tuple[str, int, int, int]]


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port` or `[host]:port`. Raises OSError EINVAL."""
    host, colon, port = address.rpartition(":")
    if not colon or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise OSError(errno.EINVAL, f"address {address!r} is not host:port")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    return host, int(port)


def join_address(host: str, port: int) -> str:
    """The inverse of `split_address`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def resolve(host: str, port: int, *, passive: bool) -> list[Target]:
    """Return all addresses of the host, each once, the best first. Raises OSError EHOSTUNREACH."""
    flags = socket.AI_PASSIVE if passive else 0
    try:
        found = await trio.socket.getaddrinfo(
            host or None, port, type=socket.SOCK_STREAM, flags=flags
        )
    except socket.gaierror as error:
        raise OSError(errno.EHOSTUNREACH, f"host {host!r}: {error.strerror}") from None
    targets = ((family, name) for family, _, _, _, name in found)
    return list(dict.fromkeys(targets))  # type: ignore[arg-type]


def of_both_families(targets: list[Target]) -> list[Target]:
    """Move the best address of the other family to the second place.

    If one family does not work, the other is tried soon (RFC 8305, section 4).
    """
    for i, target in enumerate(targets):
        if target[0] != targets[0][0]:
            return [targets[0], target, *targets[1:i], *targets[i + 1 :]]
    return targets


def is_loopback(host: str) -> bool:
    """Whether that address (not a name) reaches only this machine."""
    return host.startswith(("127.", "::ffff:127.")) or host == "::1"
