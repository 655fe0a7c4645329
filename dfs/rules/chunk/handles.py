"""The kinds of handles. All numbers come from one counter of the masters.

A chunk of a file has a plain number. Two high bits mark the chunks that hold packs, so no file can
be mistaken for a pack in a recovery, whatever it contains.
"""

BODY = 1 << 62  # a whole body of a pack, replicated like any chunk
PIECE = 1 << 61  # one piece of an erasure-coded body, with one replica
FILES_END = PIECE  # the handles of files' chunks are lower

# The generation of replicas that were made from a recipe. They have all blocks of their chunk, even
# if an old dump calls it an overlay.
UNPACKED_GENERATION = 1 << 62
# The same, if the recipe lacked the chunk's erased end, which an old dump may need.
CUT_GENERATION = UNPACKED_GENERATION + 1

_BITS = 15  # number of a handle's bits within a page of `HandleSet`


def number_of(handle: int) -> int:
    """Return the number that the counter gave out for this handle."""
    return handle & ~(BODY | PIECE)


def is_of_pack(handle: int) -> bool:
    """Whether the handle is that of a body or of a piece."""
    return handle >= FILES_END


def is_piece(handle: int) -> bool:
    return bool(handle & PIECE)


class HandleSet:
    """A set of chunk handles, with one bit for each.

    It is kept in pages, since handles are close together.
    """

    def __init__(self) -> None:
        self._pages: dict[int, bytearray] = {}

    def add(self, handle: int) -> None:
        page = self._pages.setdefault(handle >> _BITS, bytearray(1 << (_BITS - 3)))
        page[(handle >> 3) & ((1 << (_BITS - 3)) - 1)] |= 1 << (handle & 7)

    def __contains__(self, handle: int) -> bool:
        page = self._pages.get(handle >> _BITS)
        at = (handle >> 3) & ((1 << (_BITS - 3)) - 1)
        return page is not None and bool(page[at] & (1 << (handle & 7)))
