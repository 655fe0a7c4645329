"""Names with several addresses, over real sockets of this machine's loopback."""

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest
import trio

from dfs.runtime.network import recv_exactly, send_all
from dfs.runtime.real import RealEnv
from dfs.runtime.real.addresses import Target, is_loopback, of_both_families

FIRST, SECOND = "127.0.0.2", "127.0.0.1"
ABSENT = "192.0.2.1"  # of no machine (RFC 5737)


class Names(trio.abc.HostnameResolver):
    """Knows one name, "pair", with these addresses in this order."""

    def __init__(self, *addresses: str) -> None:
        self._addresses = addresses

    async def getaddrinfo(
        self,
        host: bytes | None,
        port: bytes | str | int | None,
        family: int = 0,
        type: int = 0,
        proto: int = 0,
        flags: int = 0,
    ) -> list[Any]:
        assert host == b"pair"
        found = (socket.getaddrinfo(a, port, type=socket.SOCK_STREAM) for a in self._addresses)
        return [entry for entries in found for entry in entries]

    async def getnameinfo(self, sockaddr: Any, flags: int) -> tuple[str, str]:
        raise NotImplementedError


def run(names: Names, main: Callable[[RealEnv], Any]) -> None:
    async def named() -> None:
        trio.socket.set_custom_hostname_resolver(names)
        with trio.fail_after(20):
            await main(RealEnv("test"))

    trio.run(named)


@contextmanager
def silent(host: str) -> Iterator[int]:
    """A port there that does not answer, since its backlog is full; the kernel drops the rest."""
    with ExitStack() as held:
        full = held.enter_context(socket.create_server((host, 0), backlog=0))
        for _ in range(4):
            waiting = held.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(full.getsockname())
        yield full.getsockname()[1]


def test_a_silent_first_address_holds_nobody_up() -> None:
    """Within a quarter of a second, not when the time for the whole name is over."""

    async def main(env: RealEnv) -> None:
        with silent(FIRST) as port, socket.create_server((SECOND, port)) as server:
            begun = env.clock.monotonic()
            stream = await env.network.connect(f"pair:{port}")
            assert env.clock.monotonic() - begun < 1.5
            accepted, _ = server.accept()
            accepted.sendall(b"x")
            await recv_exactly(stream, memoryview(bytearray(1)))
            accepted.close()
            stream.close()

    run(Names(FIRST, SECOND), main)


def test_who_gives_up_leaves_no_attempt_behind() -> None:
    """An attempt that is left would be a socket that is never closed, which is a warning."""

    async def main(env: RealEnv) -> None:
        with silent(FIRST) as port:
            with env.clock.move_on_after(0.05) as scope:
                await env.network.connect(f"pair:{port}")
            assert scope.cancelled_caught

    run(Names(FIRST, SECOND), main)


def test_a_name_that_refuses_everywhere_is_one_error() -> None:
    async def main(env: RealEnv) -> None:
        listener = await env.network.listen("pair:0")
        listener.close()
        with pytest.raises(ConnectionRefusedError, match="connecting to pair:"):
            await env.network.connect(listener.address)

    run(Names(FIRST, SECOND), main)


def test_listening_on_a_name_takes_all_its_addresses() -> None:
    async def main(env: RealEnv) -> None:
        listener = await env.network.listen("pair:0")
        port = listener.address.rpartition(":")[2]
        for host in (FIRST, SECOND, SECOND, FIRST):
            near = await env.network.connect(f"{host}:{port}")
            far = await listener.accept()
            await send_all(far, [b"x"])
            await recv_exactly(near, memoryview(bytearray(1)))
            near.close()
            far.close()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ends, listener.accept)
            await trio.testing.wait_all_tasks_blocked()
            listener.close()

    async def ends(accept: Callable[[], Any]) -> None:
        with pytest.raises(OSError, match="closed"):
            await accept()

    run(Names(FIRST, SECOND, FIRST), main)


def test_addresses_of_other_machines_are_left_out_while_there_is_one_of_ours() -> None:
    async def main(env: RealEnv) -> None:
        listener = await env.network.listen("pair:0")
        assert listener.address.startswith(SECOND)
        listener.close()

    run(Names(ABSENT, SECOND), main)

    async def in_vain(env: RealEnv) -> None:
        with pytest.raises(OSError, match="listening on pair:0: Cannot assign"):
            await env.network.listen("pair:0")

    run(Names(ABSENT), in_vain)


def test_a_name_is_listened_on_wholly_or_not_at_all() -> None:
    async def main(env: RealEnv) -> None:
        with socket.create_server((SECOND, 0)) as taken:
            port = taken.getsockname()[1]
            with pytest.raises(OSError, match=r"listening on pair:.*in use"):
                await env.network.listen(f"pair:{port}")
            (await env.network.listen(f"{FIRST}:{port}")).close()

    run(Names(FIRST, SECOND), main)


def test_the_other_family_has_the_second_turn() -> None:
    def of(family: socket.AddressFamily, *names: str) -> list[Target]:
        return [(family, (name, 1)) for name in names]

    six, four = of(socket.AF_INET6, "a", "b", "c"), of(socket.AF_INET, "d", "e")
    assert of_both_families([*six, *four]) == [six[0], four[0], six[1], six[2], four[1]]
    assert of_both_families(six) == six


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1", True),
        ("127.0.1.1", True),
        ("::1", True),
        ("::ffff:127.0.0.1", True),
        ("10.0.0.1", False),
        ("::", False),
        ("0.0.0.0", False),
        ("::ffff:10.0.0.1", False),
    ],
)
def test_loopback_addresses_are_known(host: str, expected: bool) -> None:
    assert is_loopback(host) is expected
