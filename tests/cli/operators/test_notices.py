"""When a change of state is told, and that it is told in words that receivers take."""

from itertools import cycle, islice
from pathlib import Path

import pytest

from dfs.admin.health.findings import Finding, Health, State, about
from dfs.cli.operators.notices import HOUR_S, Debouncer, Notice
from dfs.cli.operators.watch import StateFile
from dfs.config import Watch
from dfs.runtime.real import RealEnv

SAFE, DEGRADED, ENDANGERED, UNAVAILABLE = State
LIMITS = Watch()


def told(*spans: tuple[float, State], began: State = SAFE) -> list[tuple[int, State]]:
    """What is told, and when, of states that each last for some seconds; a look every 2 s."""
    steady, made, now, end = Debouncer(began, LIMITS), [], 0.0, 0.0
    for lasts_s, state in spans:
        end += lasts_s
        while now < end:
            if steady.due(now, state):
                made.append((int(now), state))
            now += LIMITS.interval_s
    return made


def test_a_cluster_that_stays_well_is_never_told_of() -> None:
    assert told((10 * HOUR_S, SAFE)) == []


def test_a_loss_is_told_once_and_its_end_once() -> None:
    spans = (100, SAFE), (600, UNAVAILABLE), (10 * HOUR_S, SAFE)
    assert [state for _, state in told(*spans)] == [UNAVAILABLE, SAFE]
    (lost_s, _), (back_s, _) = told(*spans)
    assert 100 + LIMITS.worse_s - 2 <= lost_s <= 100 + LIMITS.worse_s + 2
    assert 700 + LIMITS.better_s <= back_s <= 700 + LIMITS.better_s + 2


def test_an_election_is_no_news() -> None:
    assert told((60, SAFE), (4, UNAVAILABLE), (4, DEGRADED), (600, SAFE)) == []


def test_what_gets_worse_step_by_step_is_told_at_each_step() -> None:
    spans = (60, DEGRADED), (60, ENDANGERED), (60, UNAVAILABLE)
    assert [state for _, state in told(*spans)] == [DEGRADED, ENDANGERED, UNAVAILABLE]


@pytest.mark.parametrize("lasts_s", [4, 20, 90, 300, 1000])
def test_a_flapping_cluster_is_told_as_bad_without_a_storm(lasts_s: float) -> None:
    """A whole day of it, at any pace."""
    times = int(24 * HOUR_S / lasts_s)
    notices = told(*islice(cycle([(lasts_s, UNAVAILABLE), (lasts_s, SAFE)]), times))
    assert notices[0][1] is UNAVAILABLE
    for start_s, _ in notices:
        assert sum(start_s <= at < start_s + HOUR_S for at, _ in notices) <= 8


def test_one_look_after_a_long_sleep_is_not_enough() -> None:
    steady = Debouncer(SAFE, LIMITS)
    assert not steady.due(0, SAFE)
    assert not steady.due(HOUR_S, UNAVAILABLE)
    assert steady.due(HOUR_S + 60, UNAVAILABLE)


def test_after_a_restart_only_what_changed_is_told() -> None:
    assert told((600, DEGRADED), began=DEGRADED) == []
    assert [state for _, state in told((600, SAFE), began=DEGRADED)] == [SAFE]


def told_of(*spans: tuple[float, str], remembered: str = "") -> list[str]:
    """The problems at each notice about a cluster that is degraded all the time."""
    steady, made, now, end = Debouncer(DEGRADED, LIMITS, remembered.split()), [], 0.0, 0.0
    for lasts_s, problems in spans:
        end += lasts_s
        while now < end:
            if steady.due(now, DEGRADED, problems.split()):
                made.append(problems)
            now += LIMITS.interval_s
    return made


def test_each_new_problem_is_told_though_the_state_stays() -> None:
    spans = (600, "alert"), (4, "alert blip"), (600, "alert dead-1"), (600, "alert dead-2")
    assert told_of(*spans, remembered="alert") == ["alert dead-1", "alert dead-2"]


def test_a_problem_that_returns_after_a_while_is_new_again() -> None:
    spans = (60, "alert dead"), (600, "alert"), (60, "alert dead")
    assert told_of(*spans) == ["alert dead"] * 2


@pytest.mark.parametrize("lasts_s", [4, 90, 1000])
def test_a_flapping_problem_raises_no_storm(lasts_s: float) -> None:
    spans = cycle([(lasts_s, "alert dead"), (lasts_s, "alert")])
    assert 1 <= len(told_of(*islice(spans, int(3 * HOUR_S / lasts_s)))) <= 3 * 8


def test_problems_are_told_apart_by_subject_also_after_a_restart(tmp_path: Path) -> None:
    def dead(server: int, text: str) -> Health:
        found = [Finding(DEGRADED, "SERVER_DEAD", text)]
        return Health(DEGRADED, tuple(about(f"chunkserver {server} /a\nb", found)))

    memory = StateFile(RealEnv("watch"), str(tmp_path / "told"))
    memory.keep(dead(1, "dead for 10 s"))
    assert memory.load() == (DEGRADED, list(dead(1, "dead for 20 s").problems_by_key))
    assert memory.load() != (DEGRADED, list(dead(2, "dead for 10 s").problems_by_key))


def notice(state: State = DEGRADED, problems: int = 1) -> Notice:
    found = tuple(
        Finding(state, "SERVER_DEAD", f"chunkserver {i}\n\x1b: dead") for i in range(problems)
    )
    return Notice("prod", SAFE, Health(state, found), 1_000_000_000_000_000_000, "web1")


def test_a_notice_says_all_in_a_plain_text() -> None:
    document = notice().as_dict()
    assert document["text"] == (
        "dfs cluster prod: DEGRADED, all data can be read, but something lacks "
        "(was SAFE; seen from web1 at 2001-09-09T01:46:40Z)\n"
        "- chunkserver 0\\x0a\\x1b: dead"
    )
    assert (document["state"], document["was"], document["cluster"]) == ("degraded", "safe", "prod")
    assert len(notice(problems=500).text.splitlines()) == 12


def test_a_notice_is_an_alert_of_alertmanager_as_well() -> None:
    """The fields that Prometheus documents for version 4 of its webhook."""
    document = notice().as_dict()
    assert document["version"] == "4"
    assert {
        *("groupKey", "truncatedAlerts", "status", "receiver", "groupLabels", "commonLabels"),
        *("commonAnnotations", "externalURL", "alerts"),
    } <= set(document)
    (alert,) = document["alerts"]
    assert set(alert) == {
        *("status", "labels", "annotations", "startsAt", "endsAt", "generatorURL", "fingerprint")
    }
    assert alert["status"] == document["status"] == "firing"
    assert notice(SAFE, problems=0).as_dict()["alerts"][0]["status"] == "resolved"
