"""Samples of the cluster's used space, from which `dfs usage` forecasts. From level 11 on.

Records in `settings`, each the byte of its format, 1, and an encoded message:

    "space sample ", # its time in ns    a `SpaceSample`
"""

from dfs.messages.common import Done
from dfs.messages.usage import SpaceSample
from dfs.net.rpc.codec import decode_as, encode
from dfs.rules.namespace.records import decode_blob, encode_blob, key
from dfs.rules.namespace.tables import Readable
from master.state.transaction import Transaction
from master.tables import SETTINGS

PREFIX = b"space sample "
SAMPLES_MAX = 30 * 24


def listed(tables: Readable) -> list[SpaceSample]:
    """Return all samples, the oldest first."""
    found = tables.scan(SETTINGS, PREFIX, PREFIX + b"\xff")
    return [decode_as(SpaceSample, decode_blob(stored)) for _, stored in found]


def add_sample(transaction: Transaction, sample: SpaceSample) -> Done:
    """Store a sample. The oldest ones go, and so do those from a clock that was ahead."""
    tables = transaction.tables
    new = PREFIX + key(sample.at_ns)
    stored = [at for at, _ in tables.scan(SETTINGS, PREFIX, PREFIX + b"\xff")]
    for place, at in enumerate(stored):
        if at > new or place <= len(stored) - SAMPLES_MAX:
            tables.delete(SETTINGS, at)
    tables.put(SETTINGS, new, encode_blob(encode(sample)))
    return Done()
