"""Placement of new chunks: zones first, then space and load, never a server to be avoided."""

from hypothesis import given
from hypothesis import strategies as st

from master.chunks.placement import Candidate, capacity, choose

GIB = 1 << 30

candidates = st.lists(
    st.builds(
        Candidate,
        server=st.integers(1, 50),
        zone=st.sampled_from(["a", "b", "c"]),
        free_bytes=st.integers(0, 1 << 45),
        recent=st.integers(0, 1000),
    ),
    unique_by=lambda c: c.server,
    max_size=10,
)


def flat(count: int) -> list[float]:
    return [0.5] * count


@given(candidates, st.integers(1, 5), st.sets(st.integers(1, 50)), st.data())
def test_chooses_distinct_allowed_servers_and_as_many_as_there_are(
    servers: list[Candidate], count: int, avoid: set[int], data: st.DataObject
) -> None:
    jitters = [data.draw(st.floats(0, 1, exclude_max=True)) for _ in servers]
    chosen = choose(servers, count, avoid, jitters)
    allowed = [c.server for c in servers if c.server not in avoid]
    assert len(chosen) == len(frozenset(chosen)) == min(count, len(allowed))
    assert all(server in allowed for server in chosen)


@given(candidates, st.integers(1, 5))
def test_two_replicas_share_a_zone_only_when_there_is_no_other_zone(
    servers: list[Candidate], count: int
) -> None:
    chosen = choose(servers, count, (), flat(len(servers)))
    zone_of = {c.server: c.zone for c in servers}
    used = [zone_of[s] for s in chosen]
    zones = len(frozenset(zone_of.values()))
    assert len(frozenset(used)) == min(len(chosen), zones)


def test_prefers_free_space() -> None:
    servers = [Candidate(1, "a", 1 * GIB, 0), Candidate(2, "a", 9 * GIB, 0)]
    assert choose(servers, 1, (), flat(2)) == (2,)


def test_spreads_what_was_given_out_lately() -> None:
    servers = [Candidate(1, "a", 10 * GIB, 5), Candidate(2, "a", 9 * GIB, 0)]
    assert choose(servers, 1, (), flat(2)) == (2,)


def test_equal_servers_take_turns_at_being_primary() -> None:
    servers = [Candidate(1, "a", GIB, 0), Candidate(2, "a", GIB, 0)]
    assert choose(servers, 2, (), [0.9, 0.1]) == (1, 2)
    assert choose(servers, 2, (), [0.1, 0.9]) == (2, 1)


def test_room_is_what_can_be_written_not_what_is_free() -> None:
    for spaces, found in (
        ([9, 9, 9], 9),
        ([0, 0, 9], 0),  # no second copy has a place
        ([0, 9, 9], 9),  # with two copies
        ([4, 9, 9], 9),  # 4 with three copies, 5 with two
        ([3, 3, 3, 3], 4),
        ([9], 0),
        ([], 0),
    ):
        assert capacity(spaces, copies=3, fewest=2) == found
    assert capacity([2, 7], copies=1, fewest=1) == 9


@given(st.lists(st.integers(0, 12), max_size=6), st.integers(1, 4), st.integers(1, 4))
def test_as_much_can_be_placed_as_there_is_room(spaces: list[int], copies: int, low: int) -> None:
    """Always on the servers with most room, a unit at a time."""
    fewest, left, placed = min(low, copies), list(spaces), 0
    while sum(space > 0 for space in left) >= fewest:
        fullest = sorted(range(len(left)), key=lambda n: -left[n])
        for n in fullest[:copies]:
            left[n] = max(0, left[n] - 1)
        placed += 1
    assert abs(capacity(spaces, copies, fewest) - placed) <= copies
