"""Keeps background jobs in proportion to what has changed, and to what they gain.

    lifetimes   whether a file, the trash or a snapshot still has an extent at some later time
    prospects   which due chunks are better left as they are for now (P16)

All of it is advice that one leader derives from a walk. No commit relies on it.
"""
