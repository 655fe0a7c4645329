"""The inode numbers under which clients see snapshots.

To a client a snapshot is more inodes, which nobody can change. Their numbers have 63 bits:

    bit 62        always set; no inode of the present has it
    bit 61        set for a symbolic link that leads to a directory's place in a snapshot
    bits 47-60    the snapshot's slot; 0 for a directory that lists the snapshots
    bits 0-46     the number that the inode has, or had, in the present

So `SNAPSHOTS` is `/.snapshots`, and `listing_of` gives the `.snapshots` of any directory. Snapshots
take the slots in turn, so a slot is used again only after `SLOTS` other snapshots.
"""

from dfs.layout import ROOT_INODE

NAME = b".snapshots"
HISTORY, LINK = 1 << 62, 1 << 61
INODE_BITS, SLOTS = 47, (1 << 14) - 1
INODE_END = 1 << INODE_BITS
SNAPSHOTS = HISTORY | ROOT_INODE


def is_history(inode: int) -> bool:
    """Whether the inode belongs to a snapshot, or to a list of them."""
    return inode >= HISTORY


def in_slot(slot: int, inode: int) -> int:
    """Return the number of an inode in the snapshot with that slot."""
    return HISTORY | slot << INODE_BITS | inode


def listing_of(directory: int) -> int:
    """Return the number of a directory's `.snapshots`."""
    return HISTORY | directory


def slot_of(inode: int) -> int:
    """Return the slot of the snapshot that such a number belongs to; 0 for a list of snapshots."""
    return inode >> INODE_BITS & SLOTS


def present_of(inode: int) -> int:
    """Return the number that such an inode has in the present."""
    return inode & INODE_END - 1


def is_listing(inode: int) -> bool:
    """Whether the inode is a directory that lists the snapshots."""
    return HISTORY <= inode < HISTORY | INODE_END


def is_link(inode: int) -> bool:
    """Whether the inode is a symbolic link in a list of snapshots."""
    return inode >= HISTORY | LINK


def listed_in(listing: int, slot: int, root: int = ROOT_INODE) -> int:
    """Return the inode that stands for the snapshot with that slot in a list of snapshots."""
    if listing == SNAPSHOTS:
        return in_slot(slot, root)
    return in_slot(slot, present_of(listing)) | LINK


def is_leased(inode: int) -> bool:
    """Whether clients may cache the inode. Of the lists, the leader recalls only `SNAPSHOTS`."""
    return inode == SNAPSHOTS or (slot_of(inode) > 0 and not is_link(inode))
