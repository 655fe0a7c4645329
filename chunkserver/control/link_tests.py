"""Times the link to another chunkserver when the leader asks, and answers such tests.

A test has a connection of its own and uses no disk, so it waits behind no other request.
"""

from contextlib import suppress

import trio

from dfs.errors import Failure
from dfs.messages.health import LINK_TEST_BYTES, LINK_TEST_S, SLOW_LINK_S, Echo, Echoed, LinkTime
from dfs.net.rpc import Connection, Endpoint, Reply, Request, connect

_ROUNDS = 5  # at most; the first ones also open TCP's congestion window
_FAST_S = SLOW_LINK_S / 5  # no further round could change a verdict


def echo(endpoint: Endpoint, request: Request) -> Reply:
    """Handle `Echo`."""
    sides = endpoint.meter.calls, endpoint.meter.requests
    kinds = [kind for side in sides for message, kind in list(side.items()) if message is not Echo]
    counters = Echoed(
        sent_bytes=sum(kind.sent_bytes for kind in kinds),
        received_bytes=sum(kind.received_bytes for kind in kinds),
        processor_s=endpoint.env.usage().cpu_s,
    )
    return Reply(counters, (request.payload,) if request.payload else ())


async def time_link(endpoint: Endpoint, request: Request) -> LinkTime:
    """Handle `TimeLink`."""
    results = [LinkTime(LINK_TEST_S)]
    with endpoint.env.clock.move_on_after(LINK_TEST_S):
        async with trio.open_nursery() as nursery:
            with suppress(Failure):  # the result so far says it
                connection = await connect(endpoint, request.message.address, nursery)
                await _exchange(endpoint, connection, results)
            nursery.cancel_scope.cancel()
    return results[-1]


async def _exchange(endpoint: Endpoint, connection: Connection, results: list[LinkTime]) -> None:
    """Append the result after each round."""
    clock, payload = endpoint.env.clock, bytes(LINK_TEST_BYTES)
    while len(results) <= _ROUNDS and results[-1].took_s > _FAST_S:
        began = clock.monotonic()
        await connection.call(Echo(), [payload], timeout_s=LINK_TEST_S)
        results.append(LinkTime(min(clock.monotonic() - began, results[-1].took_s)))
