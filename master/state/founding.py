"""The id of this founding of the group of masters, from level 10 on.

Handles repeat between clusters, and so may names and lineages. With this random id a handle names
one chunk in the world, which clients' disk caches rely on. A state gets its id when it reaches the
level, and another whenever masters are founded from it again. A mirror has its own.

The record is "founding" in `settings`: a number (`master.state.records`).
"""

import struct

from dfs.errors import Failure
from dfs.rules.namespace.tables import Readable, Tables
from dfs.runtime.disk import WriteBatch
from dfs.runtime.env import Random
from master.state.records import decode_number, encode_number
from master.tables import SETTINGS

FOUNDING_KEY = b"founding"


def new_id(random: Random) -> int:
    """Return a positive number of 63 bits."""
    return int.from_bytes(random.token(8)) >> 1 or 1


def id_of(tables: Readable) -> int:
    """Return the id, or 0 if the state has none or its record is damaged."""
    stored = tables.get(SETTINGS, FOUNDING_KEY)
    try:
        return 0 if stored is None else decode_number(stored)
    except Failure, struct.error:  # files stay readable, without disk caches
        return 0


def begin(tables: Tables, number: int) -> None:
    """Store the id that the leader has drawn when it raised the level."""
    if number > 0:
        tables.put(SETTINGS, FOUNDING_KEY, encode_number(number))


def renew_id(batch: WriteBatch, random: Random) -> None:
    """Give a state from which masters are founded again another id."""
    batch.put(SETTINGS, FOUNDING_KEY, encode_number(new_id(random)))
