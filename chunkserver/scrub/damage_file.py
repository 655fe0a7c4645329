"""Remembers a disk's damaged blocks over a restart, so that they are verified again at once.

Otherwise damage that no replica can repair would be unknown until the next pass of the scrub, and
the cluster would seem safe. The file is only a hint: what cannot be read of it is passed over.

    DIR/damaged    "dfsdamaged 1", then a line for each replica: its handle and the bitmap of its
                   damaged blocks, both in hex
"""

import logging
import re
from functools import partial

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from chunkserver.scrub.walk import verify
from dfs.runtime import Env

log = logging.getLogger(__name__)

MAGIC = b"dfsdamaged 1\n"
REPLICAS_MAX = 1024
SAVE_S = 3.0
_LINE = re.compile(rb"^([0-9a-f]{1,16}) ([0-9a-f]{1,256})$", re.MULTILINE)


async def remember_damage(env: Env, store: Store, directory: DataDir) -> None:
    """Verify what the file names, and then keep it up to date, until cancelled."""
    path = f"{directory.path}/damaged"
    await directory.taken_up.wait()
    saved = await env.run_blocking(partial(_read, env, path), directory.path)
    for handle, blocks in saved:
        await verify(store, handle, blocks)
    while True:
        await env.clock.sleep(SAVE_S)
        known = sorted(store.damaged_on(directory).items())[:REPLICAS_MAX]
        if known == saved or not directory.writable:
            continue
        content = MAGIC + b"".join(b"%x %x\n" % replica for replica in known)
        try:
            await env.run_blocking(partial(env.disk.write_file, path, content), directory.path)
            saved = known
        except OSError as error:
            log.debug("%s: %s is not written: %s", env.name, path, error)


def _read(env: Env, path: str) -> list[tuple[int, int]]:
    try:
        content = env.disk.read_file(path)
    except OSError:
        return []
    lines = _LINE.findall(content) if content.startswith(MAGIC) else []
    return [(int(handle, 16), int(blocks, 16)) for handle, blocks in lines[:REPLICAS_MAX]]
