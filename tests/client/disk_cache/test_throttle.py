"""How much of new data is stored, by the speed at which it arrives."""

from itertools import groupby

from dfs.client.disk_cache.throttle import Throttle


def admitted(mib_per_s: int) -> list[bool]:
    throttle = Throttle(64 << 20)
    return [throttle.admits(1 << 20, mib / mib_per_s) for mib in range(5000)]


def test_all_is_stored_from_a_slow_link() -> None:
    assert all(admitted(60))


def test_a_few_long_runs_are_stored_from_a_fast_link() -> None:
    runs = [len(list(run)) for is_stored, run in groupby(admitted(500)) if is_stored]
    assert min(runs) >= 16
    assert sum(runs) < 250
