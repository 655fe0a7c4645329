"""Tiers in the pure decisions of placement, repair and rebalancing."""

from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.redundancy import Redundancy
from master.chunks.fleet import ServerView
from master.chunks.placement import Candidate, choose
from master.chunks.repair_plan import Copy, Needs, Remove, Shift, classify, find_shifts, plan

GIB = 1 << 30


def server(id: int, zone: str, tier: str = "", free: int = 50, copies: int = 0) -> ServerView:
    flags = True, True, False, False, False, True
    return ServerView(id, zone, *flags, 100 * GIB, free * GIB, copies, tier=tier)


def step(servers: tuple[int, ...], tier: str, *views: ServerView) -> Copy | Remove | None:
    return plan(Needs(Redundancy(3), servers, CHUNK_BYTES, tier=tier), {v.id: v for v in views}, 2)


def target(servers: tuple[int, ...], tier: str, *views: ServerView) -> int | None:
    found = step(servers, tier, *views)
    return found and found.target


def placed(*plain: tuple[str, int]) -> set[int]:
    servers = [Candidate(id, zone, free, 0) for id, (zone, free) in enumerate(plain, 1)]
    servers.append(Candidate(9, "z", 1000 * GIB, 0, has_tier=True))
    return set(choose(servers, 3, (), [0.5] * len(servers)))


def test_a_new_chunk_goes_to_a_tier_only_for_lack_of_servers_space_or_zones() -> None:
    assert placed(("a", GIB), ("b", GIB), ("c", GIB)) == {1, 2, 3}
    assert placed(("a", GIB), ("b", GIB)) == {1, 2, 9}
    assert placed(("a", GIB), ("b", GIB), ("c", 1000)) == {1, 2, 9}
    assert placed(("a", GIB), ("b", GIB), ("b", GIB)) == {1, 2, 9}


def test_a_copy_goes_to_the_preferred_tier_and_else_to_any_server() -> None:
    members, plain, cold = (server(1, "a"), server(2, "b")), server(3, "c"), server(4, "d", "cold")
    assert target((1, 2), "", *members, server(3, "c", free=1), cold) == 3
    assert target((1, 2), "cold", *members, server(3, "c", free=99), cold) == 4
    assert target((1, 2), "", *members, cold) == 4
    assert target((1, 2), "cold", *members, plain) == 3
    assert target((1, 2), "", *members, server(3, "a"), cold) == 4


def test_only_an_endangered_chunk_does_not_wait_for_a_busy_server_of_its_tier() -> None:
    fleet = server(1, "a"), server(2, "a"), server(3, "c", copies=2), server(4, "d", "cold")
    assert target((1, 2), "", *fleet) is None
    assert target((1,), "", *fleet) == 4


def test_a_set_in_one_tier_is_spread_over_the_zones_of_that_tier_alone() -> None:
    fleet = {v.id: v for v in (*(server(n, "a", "cold") for n in (1, 2, 3)), server(4, "b"))}
    assert classify(Needs(Redundancy(3), (1, 2, 3), CHUNK_BYTES), fleet) is None
    assert target((1, 2, 3), "cold", *fleet.values(), server(5, "c", "cold", free=1)) == 5


def test_a_surplus_copy_leaves_the_wrong_tier_first() -> None:
    fleet = server(1, "a", free=1), server(2, "b"), server(3, "c"), server(4, "d", "cold")
    assert step((1, 2, 3, 4), "", *fleet) == Remove((4,))


def test_each_tier_is_balanced_by_itself() -> None:
    fleet = [server(1, "a", free=10), server(2, "b", free=11), server(3, "c", "cold", free=90)]
    assert find_shifts({v.id: v for v in fleet}, CHUNK_BYTES, 0.05) == []
    fleet += [server(4, "d", free=30), server(5, "e", "cold", free=60)]
    assert find_shifts({v.id: v for v in fleet}, CHUNK_BYTES, 0.05) == [Shift(1, 4), Shift(5, 3)]
