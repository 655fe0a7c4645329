"""The sizes of files, chunks and blocks, which must be the same in every process.

A file is a sequence of chunks, and a chunk is a sequence of blocks. Chunk `i` of a file begins at
the byte i * CHUNK_BYTES. A chunk that was never written does not exist, and reads as zeros. A
checksum covers one block. These numbers are part of the on-disk format.
"""

from collections.abc import Iterator

BLOCK_BYTES = 64 * 1024
CHUNK_BYTES = 64 * 1024 * 1024
BLOCKS_PER_CHUNK = CHUNK_BYTES // BLOCK_BYTES

NAME_MAX_BYTES = 255
PATH_MAX_BYTES = 4096
SYMLINK_MAX_BYTES = 4095
CONTENTS_MAX_BYTES = 16 * 1024  # largest file whose contents the masters keep
LOCATED_MAX_BYTES = 4 << 20  # up to this size, a file's chunk location can come with its row
FILE_MAX_BYTES = 2**63 - 1
XATTR_NAME_MAX_BYTES = 255
XATTR_VALUE_MAX_BYTES = 64 * 1024
LINK_MAX = 2**31 - 1

ROOT_INODE = 1
LAST_SHARD = 48  # `dfs.rules.namespace.shard_inodes` has no numbers for more
RECOVERY_JUMP = 2**40  # added to numbers and versions by a recovery of the masters


def block_pieces(offset: int, length_bytes: int) -> Iterator[tuple[int, int]]:
    """Split a range of a chunk at block borders. Yields (offset in the chunk, length)."""
    end = offset + length_bytes
    while offset < end:
        length = min(BLOCK_BYTES - offset % BLOCK_BYTES, end - offset)
        yield offset, length
        offset += length


def runs_in(bitmap: int) -> Iterator[tuple[int, int]]:
    """Yield the blocks of a bitmap as ranges: the first block, and the one after the last."""
    stop = 0
    while bitmap >> stop:
        rest = bitmap >> stop
        first = stop + (rest & -rest).bit_length() - 1
        ones = ~(bitmap >> first)
        stop = first + (ones & -ones).bit_length() - 1
        yield first, stop
