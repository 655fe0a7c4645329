"""Simulated clients that change one file or directory, in turns or all at once."""

from collections import Counter
from itertools import count

import trio

from tests.support.scenarios import content
from tests.support.sim_files import exists, make, mkdir

PIECE = 47_008
numbers = count()


async def shared_directory(at, parent=0, names=300):
    """It has more names than come along unasked. The clients ask as mounts do."""
    first = at.nodes[0].client
    at.directory = await mkdir(first, b"d", parent)
    for _ in range(names):
        await make(first, b"%d" % next(numbers), at.directory)
    for node in at.nodes:
        node.client.shared.kernel_caches = True
        await make(node.client, node.name.encode())  # which fetches inode numbers


async def create(at, node):
    """With the questions that a kernel asks."""
    name = b"%d" % next(numbers)
    await node.client.attributes(at.directory)
    assert not await exists(node.client, name, at.directory)
    await make(node.client, name, at.directory)


async def append(at, node):
    await node.file.append(b"x")


async def in_turns(at, change, rounds, pause_s=0.03):
    for _ in range(rounds):
        for node in at.nodes:
            await change(at, node)
            await at.clock.sleep(pause_s)


async def all_at_once(at, change, seconds, pause_s=0.0002):
    """Returns the number of changes of each node, and the longest time that one has taken."""
    done, longest_s, until = Counter(), 0.0, at.clock.monotonic() + seconds

    async def work(node):
        nonlocal longest_s
        while (began := at.clock.monotonic()) < until:
            await change(at, node)
            done[node.name] += 1
            longest_s = max(longest_s, at.clock.monotonic() - began)
            await at.clock.sleep(pause_s)

    async with trio.open_nursery() as nursery:
        for node in at.nodes:
            nursery.start_soon(work, node)
    return done, longest_s


async def interleave(at, rounds, first=1):
    """Each write leaves a gap. Returns the contents that the file must have."""
    for number in range(first, first + rounds * len(at.nodes)):
        await at.nodes[number % len(at.nodes)].file.write(
            2 * number * PIECE, content(number, PIECE)
        )
    pieces = (content(n, PIECE) + bytes(PIECE) for n in range(1, number + 1))
    return (b"data".ljust(2 * PIECE, b"\0") + b"".join(pieces))[:-PIECE]
