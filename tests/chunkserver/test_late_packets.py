"""Packets of a connection that their sender has given up, delivered after newer ones."""

from dfs.errors import Code, Failure
from dfs.messages.chunks import WriteChunk
from dfs.rules.chunk.checksums import piece_checksums
from tests.chunkserver.cluster import Cluster, Site, cluster, simulated_site
from tests.conftest import ExpectedLogs

HANDLE = 0x1234
OLD, NEW = b"old" * 2000, b"new" * 2000


async def write(made: Cluster, data: bytes, *, session: int) -> Code | None:
    """Down the whole chain, for a session; how it failed."""
    first, *others = made.chain
    checksums = piece_checksums(data, 0)
    message = WriteChunk(HANDLE, 1, 0, 0, checksums, tuple(others), True, True, session)
    try:
        await made.client.pool.call(first, message, (data,), timeout_s=2)
    except Failure as failure:
        return failure.code
    return None


async def contents(made: Cluster) -> list[bytes]:
    return [await made.client.read(address, HANDLE, 0, 3) for address in made.chain]


def test_what_a_client_sent_on_a_connection_that_it_replaced_is_refused() -> None:
    async def main(site: Site) -> None:
        assert site.world is not None
        async with cluster(site) as made:
            given_up = await made.client.pool.get(made.chain[0])
            site.world.partition("client", "cs1")
            assert await write(made, OLD, session=77) is Code.TIMEOUT
            given_up.close()
            site.world.heal_between("client", "cs1")
            assert await write(made, OLD, session=77) is None
            assert await write(made, NEW, session=77) is None
            await site.world.clock.sleep(10)  # what the old connection held has arrived by now
            assert await contents(made) == [b"new"] * 3

    simulated_site().run(main)


def test_what_a_link_sent_on_a_connection_that_it_replaced_is_refused(
    expected_logs: ExpectedLogs,
) -> None:
    expected_logs("chain broken at")

    async def main(site: Site) -> None:
        assert site.world is not None
        async with cluster(site, timeout_s=20.0, downstream_timeout_s=1.0) as made:
            assert await write(made, b"base", session=0) is None
            site.world.partition("cs1", "cs2")
            assert await write(made, OLD, session=0) in (Code.CHAIN_BROKEN, Code.TIMEOUT)
            await site.world.clock.sleep(6)  # the first link gives the connection up
            site.world.heal_between("cs1", "cs2")
            assert await write(made, OLD, session=0) is None
            assert await write(made, NEW, session=0) is None
            await site.world.clock.sleep(20)
            assert await contents(made) == [b"new"] * 3

    simulated_site().run(main)
