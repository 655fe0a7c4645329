"""Streams between nodes of the simulated world."""

from dfs.runtime import Stream
from dfs.runtime.network import recv_exactly
from tests.simulation.world import World

ADDRESS = "127.0.0.1:9"


async def joined(world: World, near: str = "near", far: str = "far") -> tuple[Stream, Stream]:
    """Both ends of a stream between two nodes."""
    listener = await world.env(far).network.listen(ADDRESS)
    stream = await world.env(near).network.connect(ADDRESS)
    return stream, await listener.accept()


async def received(world: World, stream: Stream, seconds: float) -> bytes | None:
    """The next byte, or None when none comes in that time."""
    byte = bytearray(1)
    with world.clock.move_on_after(seconds):
        await recv_exactly(stream, memoryview(byte))
        return bytes(byte)
    return None
