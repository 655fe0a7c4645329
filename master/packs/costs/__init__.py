"""Keeps background jobs in proportion to what has changed, and to what they gain.

    lifetimes        whether a file, the trash or a snapshot still has an extent at a later time
    prospects        which due chunks are better left as they are for now
    dead_blocks      which replicated chunks are worth a rewrite
    replica_shapes   what replicas store, where the state does not know it

All of it is advice that one leader derives from a walk. No commit relies on it.
"""
