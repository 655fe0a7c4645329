"""Identities: what stays the same about a file while its inode changes.

Most programs save by creating a new file, and a move between volumes copies. So shares, links,
comments and editors name a file by an identity. Only files that have one of these get one. The
masters pass it on in the same step as the operation, since only they see every change in order.

    records      an inode's row, and the index from an identity to its holder
    succession   decides which operations pass an identity on
    commands     what gateways and commands ask for

Invariant: an identity has at most one holder, and an inode holds at most one identity.

An identity is no extended attribute, because clients apply renames themselves: an older mount would
compute other rows than the masters.
"""
