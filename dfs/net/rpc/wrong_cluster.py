"""Detects configurations that name another cluster, or an address where no master serves.

A wrong address is refused. A wrong name is only pointed out, since it does no harm, and a
running cluster may have configurations that differ in it.
"""

from dfs.errors import Code, Failure
from dfs.net.rpc.identity import Identity


def check_master(peer: Identity, address: str) -> None:
    """Raise Failure(UNAUTHENTICATED) unless a master serves at that address of `masters`."""
    if peer.role != "master":
        text = f"{address} is no master but {peer}: see `masters` in the configuration"
        raise Failure(Code.UNAUTHENTICATED, text)


def difference(whose: str, name: str, configured: str) -> str:
    """Return one line if `whose` cluster is not the configured one, else ""."""
    if name == configured:
        return ""
    return f"{whose} belongs to the cluster {name!r}, the configuration says {configured!r}"
