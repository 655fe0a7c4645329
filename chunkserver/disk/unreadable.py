"""Turns a replica that cannot be opened into damage, which the leader then has repaired."""

from chunkserver.disk.damage import Damage
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import block_bits, block_count


def note_unreadable(damage: Damage, entry: ReplicaEntry) -> None:
    """The replica's checksums cannot be read, so all its blocks count as damaged."""
    if not damage.blocks(entry.handle):
        blocks = block_bits(0, max(1, block_count(entry.length_bytes)))
        damage.saw(entry.handle, entry.version, blocks)
        entry.directory.count_read_errors(1)
