"""The storage class of an inode, from level 4 on. `dfs.messages.classes` says what a class is.

Inodes and chunks have the number of their class. Its high bits say which key encrypts the class's
packs, 0 for none, so the rules here need no table of classes.
"""

from __future__ import annotations

KEY_SHIFT = 16


def key_of(storage_class: int) -> int:
    """Return a number that is the same for all classes with the same key."""
    return storage_class >> KEY_SHIFT
