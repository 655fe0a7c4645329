"""Determines the client's address if proxies forward its requests.

Only proxies in the trusted networks count. They send the address in two
ways:
- Headers of a request. Each proxy appends the address from which it was called to X-Forwarded-For.
  So the list is read from the right, and only as long as the address found so far belongs to a
  trusted proxy. Entries further left may be invented by the client. X-Forwarded-Proto says whether
  the client used https.
- The PROXY protocol, if it is enabled. It consists of the first bytes of each connection from a
  trusted proxy. Version 1 is a line, `PROXY TCP4 CLIENT SERVER PORT PORT` and CR LF. Version 2 is
  binary: 12 constant bytes, version and command, family, and two bytes of length; then the
  addresses, and records that consist of a type, two bytes of length, and a value. The record SSL
  says whether the client used TLS, and which version.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

from dfs.runtime import Stream
from dfs.runtime.network import recv_exactly

Network = IPv4Network | IPv6Network

FORWARDED_FOR, FORWARDED_PROTO = "x-forwarded-for", "x-forwarded-proto"
UNKNOWN = "unknown"  # an address that matches no condition of a policy
BLANKS = " \t"
_LINE = b"PROXY "
_LINE_MAX_BYTES = 107
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_LOCAL, _PROXIED = 0x20, 0x21
_ADDRESS_BYTES = {1: 4, 2: 16}  # family -> size of an address: IPv4, IPv6
_SSL, _SSL_VERSION, _BY_SSL = 0x20, 0x21, 1


@dataclass(frozen=True, slots=True)
class Arrival:
    """The origin of a request, or of a connection before its first request."""

    shown: str  # the client, for the access log
    address: str  # the client's address without a port
    is_secure: bool = False  # the client used TLS
    tls_version: str = ""
    is_forwarded: bool = False  # a trusted proxy has forwarded it


def address_of(peer: str) -> str:
    """The address in `host:port`. An IPv4 address stays one if the server also accepts IPv6."""
    host = peer.rpartition(":")[0].strip("[]")
    if ":" not in host:
        return host
    try:
        found = IPv6Address(host)
    except ValueError:
        return host
    return str(found.ipv4_mapped or found)


def network_of(address: str) -> str:
    """Return what counts as one client. With IPv6 it has a whole /64 to choose from."""
    try:
        return str(ip_network((address, 64), strict=False)) if ":" in address else address
    except ValueError:
        return address


def _parse_address(text: str) -> str:
    """Parse an address as proxies write it, with or without a port."""
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        found = ip_address(text.partition("%")[0])
    except ValueError:
        return UNKNOWN
    return str((found.ipv4_mapped if isinstance(found, IPv6Address) else None) or found)


class Proxies:
    """The trusted proxies. `speaks_first`: they use the PROXY protocol."""

    def __init__(self, networks: Iterable[Network] = (), *, speaks_first: bool = False) -> None:
        self._networks, self._speaks_first = tuple(networks), speaks_first

    def trusts(self, address: str) -> bool:
        """Whether the address belongs to a trusted proxy."""
        if not self._networks:
            return False
        try:
            found = ip_address(address)
        except ValueError:
            return False
        return any(found in network for network in self._networks)

    async def greet(self, stream: Stream) -> Arrival:
        """The origin of a new connection. Raises OSError, EOFError, ValueError."""
        arrival = Arrival(stream.peer, address_of(stream.peer))
        if not self._speaks_first or not self.trusts(arrival.address):
            return arrival
        return await _greeting(stream, arrival)

    def requested(self, arrival: Arrival, headers: Mapping[str, str]) -> Arrival:
        """The origin of a request on that connection."""
        if not self.trusts(arrival.address):
            return arrival
        address, steps = self._follow(arrival.address, headers.get(FORWARDED_FOR, ""))
        schemes = _items(headers.get(FORWARDED_PROTO, ""))
        if not steps and not schemes:
            return arrival  # the proxy itself has sent the request
        # If there are several schemes, this is the one from the proxy that the client has called.
        scheme = schemes[-min(max(steps, 1), len(schemes))] if schemes else ""
        return Arrival(address, address, scheme.lower() == "https", is_forwarded=True)

    def _follow(self, address: str, forwarded_for: str) -> tuple[str, int]:
        """The client's address, and the number of proxies that have forwarded the request."""
        hops = _items(forwarded_for)
        steps = 0
        while hops and self.trusts(address):
            address, steps = _parse_address(hops.pop()), steps + 1
        return address, steps


def _items(value: str) -> list[str]:
    return [one for one in (part.strip(BLANKS) for part in value.split(",")) if one]


async def _greeting(stream: Stream, arrival: Arrival) -> Arrival:
    """Read the PROXY protocol's part of the stream. Returns the client's origin."""
    begin = await _exactly(stream, len(SIGNATURE))
    if begin == SIGNATURE:
        command, family, *length = await _exactly(stream, 4)
        rest = await _exactly(stream, int.from_bytes(length))
        return _of_binary(command, family >> 4, rest, arrival)
    if not begin.startswith(_LINE):
        raise ValueError("it does not begin with the PROXY protocol")
    while not begin.endswith(b"\r\n"):
        if len(begin) >= _LINE_MAX_BYTES:
            raise ValueError("the line of the PROXY protocol does not end")
        begin += await _exactly(stream, 1)
    return _of_line(begin, arrival)


async def _exactly(stream: Stream, size_bytes: int) -> bytes:
    buffer = bytearray(size_bytes)
    await recv_exactly(stream, memoryview(buffer))
    return bytes(buffer)


def _of_line(line: bytes, arrival: Arrival) -> Arrival:
    words = line.decode("latin-1").removesuffix("\r\n").split(" ")
    if words[1] == "UNKNOWN":
        return replace(arrival, shown=UNKNOWN, address=UNKNOWN, is_forwarded=True)
    if words[1] not in ("TCP4", "TCP6") or len(words) != 6 or _parse_address(words[2]) == UNKNOWN:
        raise ValueError(f"the PROXY protocol has no line {line!r}")
    address = _parse_address(words[2])
    return replace(arrival, shown=address, address=address, is_forwarded=True)


def _of_binary(command: int, family: int, rest: bytes, arrival: Arrival) -> Arrival:
    if command == _LOCAL:  # the proxy itself checks whether the gateway is alive
        return arrival
    if command != _PROXIED:
        raise ValueError(f"the PROXY protocol has no version and command {command:#x}")
    size = _ADDRESS_BYTES.get(family)
    if size is None:
        return replace(arrival, shown=UNKNOWN, address=UNKNOWN, is_forwarded=True)
    if len(rest) < 2 * size + 4:
        raise ValueError("the addresses of the PROXY protocol are truncated")
    address = _parse_address(str(ip_address(rest[:size])))
    ssl_record = _records(rest[2 * size + 4 :]).get(_SSL, b"")
    is_secure = len(ssl_record) >= 5 and bool(ssl_record[0] & _BY_SSL)
    version = _records(ssl_record[5:]).get(_SSL_VERSION, b"").decode("latin-1") if is_secure else ""
    return Arrival(address, address, is_secure, version.removeprefix("TLSv"), is_forwarded=True)


def _records(data: bytes) -> dict[int, bytes]:
    found = dict[int, bytes]()
    while len(data) >= 3:
        end = 3 + int.from_bytes(data[1:3])
        found[data[0]], data = data[3:end], data[end:]
    return found
