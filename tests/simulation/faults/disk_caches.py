"""Faults of the clients' disk caches. None of them may show to a program."""

import errno
import random

from dfs.client.disk_cache.format import FILE_NAME
from tests.simulation.arena import Arena
from tests.simulation.cluster import CACHE_DIR
from tests.simulation.faults.kinds import kind, must
from tests.simulation.world.disk import CAPACITY_BYTES, Media
from tests.simulation.world.inode import PAGE_BYTES

PATH = f"{CACHE_DIR}/{FILE_NAME}"


def _media(arena: Arena, chance: random.Random) -> Media:
    media = arena.world.disk(arena.client(chance))
    must(media.exists(PATH) and media.inode(PATH).pages())
    return media


@kind("disk caches")
async def damage_cache(arena: Arena, chance: random.Random) -> None:
    """Pages get a flipped bit, noise, or the contents of another page."""
    inode = _media(arena, chance).inode(PATH)
    pages = inode.pages()
    for page in chance.sample(pages, 1 + len(pages) // 20):
        data = bytearray(chance.randbytes(PAGE_BYTES))
        source = chance.choice((page, chance.choice(pages), None))
        if source is not None:
            inode.read_into(memoryview(data), source * PAGE_BYTES)
            data[chance.randrange(64)] ^= source == page
        inode.write(data, page * PAGE_BYTES)


@kind("disk caches")
async def roll_cache_back(arena: Arena, chance: random.Random) -> None:
    """Some pages, or all, are suddenly as they were a while ago."""
    inode = _media(arena, chance).inode(PATH)
    old, share = inode.content(0, inode.size), chance.choice((0.5, 1.0))
    await arena.pass_time(chance.uniform(1.0, 6.0))
    for page, data in old.items():
        if chance.random() < share:
            inode.write(data, page * PAGE_BYTES)


@kind("disk caches")
async def cut_power_of_cache(arena: Arena, chance: random.Random) -> None:
    """The file is written out. Later the client's machine fails in the middle of its work."""
    media = _media(arena, chance)
    media.inode(PATH).datasync()
    media.sync_names(CACHE_DIR)
    media.crash_at_operation(chance.randint(1, 40))


@kind("disk caches")
async def delete_cache(arena: Arena, chance: random.Random) -> None:
    """The file is removed, or truncated."""
    media = _media(arena, chance)
    if chance.random() < 0.5:
        media.unlink(PATH)
    else:
        media.inode(PATH).truncate(chance.randrange(1 + media.inode(PATH).size))


@kind("disk caches")
async def fail_cache_disk(arena: Arena, chance: random.Random) -> None:
    """For a while the disk is full, hangs, or refuses reads or writes."""
    media, how = _media(arena, chance), chance.choice(("full", "hangs", "read", "write"))
    if how == "full":
        media.capacity_bytes = media.inode(PATH).used_bytes
    elif how == "hangs":
        media.hang(CACHE_DIR)
    else:
        media.fail(CACHE_DIR, errno.EIO, how)
    await arena.pass_time(chance.uniform(1.0, 8.0))
    media.capacity_bytes = CAPACITY_BYTES
    media.go_on()
    media.mend(CACHE_DIR)
