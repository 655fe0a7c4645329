"""Which reports make a master suspect."""

from dfs.messages.master_health import MasterReport, ServiceTime
from master.health.masters import PATIENCE_MAX_S, Rounds, accusations, flush_patience_s

MEMBERS = [1, 2, 3]


def timed(*means_s: float) -> ServiceTime:
    rounds = Rounds()
    for mean_s in means_s:
        rounds.add(mean_s, is_slow=mean_s > 0.05)
    return rounds.summary()


FAST, SLOW = timed(*[0.001] * 8), timed(*[0.3] * 8)


def disks(*times: ServiceTime) -> dict[int, MasterReport]:
    return {id: MasterReport(flush=time) for id, time in zip(MEMBERS, times, strict=True)}


def test_an_unsteady_disk_is_accused_and_two_pauses_are_not() -> None:
    assert list(accusations(disks(timed(1, 0, 0, 1, 0, 0, 1), FAST, FAST), MEMBERS)) == [1]
    assert not accusations(disks(timed(9, 0, 0, 9, 0, 0, 0), FAST, FAST), MEMBERS)


def test_disks_that_all_pause_for_checkpoints_are_sound() -> None:
    twice = timed(0.02, 1, 0.02, 0.02, 1, 0.02, 0.02, 0.02)
    assert not accusations(disks(timed(1, 0.02, 1, 0.02, 1), twice, twice), MEMBERS)


def test_a_spinning_disk_beside_fast_ones_is_sound() -> None:
    assert not accusations(disks(timed(*[0.025] * 8), FAST, FAST), MEMBERS)


def test_slow_answers_need_two_witnesses_and_a_master_that_is_not_busy() -> None:
    second = {2: MasterReport(probes=((1, SLOW), (3, FAST)))}
    both = second | {3: MasterReport(probes=((1, SLOW), (2, FAST)))}
    assert list(accusations(both, MEMBERS)) == [1]
    assert not accusations(second, MEMBERS)
    assert not accusations(both | {1: MasterReport(is_busy=True)}, MEMBERS)


def test_the_patience_with_a_flush_follows_the_other_disks() -> None:
    assert flush_patience_s(1, disks(SLOW, FAST, FAST), least_s=1.0) == 1.0
    assert flush_patience_s(1, disks(FAST, SLOW, SLOW), least_s=1.0) == PATIENCE_MAX_S
    assert flush_patience_s(1, {}, least_s=1.0) == 1.0
