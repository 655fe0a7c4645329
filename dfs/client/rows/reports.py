"""Builds the report of a client's leases to a new leader (`RegisterOpens`). Pure."""

import sys
from array import array
from collections.abc import Iterable
from heapq import nlargest

from dfs.client.masters.session import Opens
from dfs.client.rows.inode_state import InodeState, InodeStates


def packed(states: InodeStates, others: Iterable[int]) -> tuple[bytes, int]:
    """All leased inodes, big-endian, and how many of them the client owns. These come first."""
    ahead = tuple(states.ahead())
    invalidating = (inode for inode, state in states.items() if state.invalidating)
    inodes = array("Q", dict.fromkeys((*ahead, *others, *invalidating)))
    if sys.byteorder == "little":
        inodes.byteswap()
    return inodes.tobytes(), len(ahead)


def proofs(states: InodeStates, opens: Opens, most: int) -> dict[int, bytes]:
    """The proofs of ownership. Inodes that are in use come first."""
    proven = [(inode, state) for inode, state in states.items() if state.proof]

    def urgency(pair: tuple[int, InodeState]) -> tuple[bool, float]:
        inode, state = pair
        return state.is_awaited or inode in opens, state.last_used

    return {inode: state.proof for inode, state in nlargest(most, proven, key=urgency)}
