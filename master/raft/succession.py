"""Finds a successor for the leader, and checks for a majority without a certain master."""

from collections.abc import Callable, Collection

from dfs.errors import Code, Failure
from master.raft.core import Core
from master.raft.links import Links
from master.raft.reachability import Reachability


def successors(core: Core, links: Links, reach: Reachability) -> list[int]:
    """Return the members that are up and that clients can find, by id."""
    members = core.membership.present
    return [p for p in links.up() if p in members and not reach.out_of_reach(p, members)]


def successor(core: Core, links: Links, reach: Reachability, id: int) -> int:
    """Return the successor `id`, or for 0 the best one.

    The best one is not suspect, was reached recently and has the most entries. Raises
    Failure(UNAVAILABLE) when there is none.
    """
    candidates = [peer for peer in successors(core, links, reach) if id in (0, peer)]
    if not candidates:
        who = f"master {id}" if id else "no other master"
        text = f"{who} {'cannot' if id else 'can'} take over: not reachable"
        raise Failure(Code.UNAVAILABLE, text)

    def merit(peer: int) -> tuple[bool, bool, int, int]:
        return not core.host.is_suspect(peer), reach.just_met(peer), core.match_index(peer), -peer

    return max(candidates, key=merit)


def check_majority_without(id: int, members: Collection[int], is_up: Callable[[int], bool]) -> None:
    """Raise Failure CONFIG if the remaining masters could commit nothing, not even the removal."""
    left = [member for member in members if member != id]
    silent = [member for member in sorted(left) if not is_up(member)]
    if 2 * len(silent) >= len(left):
        text = f"without master {id} no majority would be up (silent: "
        text += f"{', '.join(map(str, silent))}): start or remove those first"
        raise Failure(Code.CONFIG, text)
