"""The document `settings/cache-limit`: a `CacheLimit` as JSON. Pure.

Gateways apply it to their answers. An erasure derives from it until when a cache may serve a file.
"""

import msgspec

from dfs.layout import ROOT_INODE

NAME = "cache-limit"
_CHANGES_KEPT = 16
_LEFTOVERS_KEPT = 200


class CacheLimit(msgspec.Struct, frozen=True, omit_defaults=True):
    """Shared caches may keep an answer for at most `seconds`; None is no limit.

    `earlier` has the limits before it, the oldest first, each with the time in ns when it ended.
    `leftovers` are files and directories whose time in caches was shortened or ended, each with
    the time in ns until which answers from before may be served.
    """

    seconds: int | None = None
    earlier: tuple[tuple[int | None, int], ...] = ()
    leftovers: tuple[tuple[int, int], ...] = ()

    def changed(self, seconds: int | None, now_ns: int) -> CacheLimit:
        earlier = (*self.earlier, (self.seconds, now_ns))
        if len(earlier) > _CHANGES_KEPT:  # the two oldest become one time without a limit
            earlier = ((None, earlier[1][1]), *earlier[2:])
        return CacheLimit(seconds, earlier, self.leftovers)

    def with_leftover(self, inode: int, wanted_s: int, now_ns: int) -> CacheLimit:
        left = [one for one in self.leftovers if one[1] > now_ns]
        left.append((inode, self.served_until_ns(wanted_s, since_ns=0, now_ns=now_ns)))
        if len(left) > _LEFTOVERS_KEPT:  # the two oldest become one for all files
            left[:2] = [(ROOT_INODE, max(until_ns for _, until_ns in left[:2]))]
        return CacheLimit(self.seconds, self.earlier, tuple(left))

    def served_until_ns(self, wanted_s: int, *, since_ns: int, now_ns: int) -> int:
        """When the last answer expires, of those between these times that wanted so long."""
        periods = (*self.earlier, (self.seconds, now_ns))
        allowed = (
            (wanted_s if limit is None else min(limit, wanted_s), min(ended_ns, now_ns))
            for limit, ended_ns in periods
            if ended_ns >= min(since_ns, now_ns)
        )
        return max((at_ns + seconds * 10**9 for seconds, at_ns in allowed if seconds), default=0)
