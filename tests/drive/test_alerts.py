"""What is worth a notification, and how often."""

from dfs.remote.drive.desktop.alerts import OFFLINE_S, Alerts
from dfs.remote.drive.engine import HELD_CHANGE
from dfs.remote.drive.status import Status, Unsynced

SYNCED, SYNCING = Status("synced"), Status("syncing")


def told(*states: tuple[Status, float]) -> list[str]:
    """Return the texts for statuses that last for so many seconds each."""
    alerts, now_s, texts = Alerts("/d"), 0.0, []
    for status, seconds in states:
        alerts.see(status, now_s)
        now_s += seconds
        for alert in alerts.due(now_s):
            texts.append(alert.text)
            alerts.note_told(alert)
    return texts


def test_a_client_that_keeps_failing_is_reported_once_until_it_has_recovered():
    attempts = [(Status("stopped", "full"), 2), (SYNCING, 0.1)] * 5
    assert told(*attempts) == ["/d: full"]
    assert told(*attempts, (SYNCED, 1), *attempts) == ["/d: full"] * 2


def test_passing_states_and_pauses_are_not_reported():
    offline = Status("offline", "away")
    assert told((Status("syncing", held=[30, 0]), 1), (offline, 60), (Status("paused"), 1e4)) == []
    assert told((offline, OFFLINE_S)) == ["/d: away"]


def test_only_new_conflicts_and_new_reasons_are_named():
    first, both = (Status("synced", conflicts=paths) for paths in ([b"a"], [b"a", b"b\xff\n"]))
    texts = told((first, 9), (SYNCING, 9), (first, 9), (both, 9))
    assert [text.rpartition(" ")[2] for text in texts] == ["a", "b\\xff\\x0a"]
    files = [
        Unsynced(b"a", "link", True),
        Unsynced(b"b", "link", True),
        Unsynced(b"c", "full", True),
    ]
    states = [(Status("incomplete", unsynced=files[:count]), 60) for count in (1, 2, 3)]
    assert told(*states) == ["a in /d: link", "c in /d: full (and 2 more)"]


def test_held_changes_are_told_once():
    held = Status("incomplete", unsynced=[Unsynced(b"a", HELD_CHANGE, True)], held_changes=[0, 60])
    (text,) = told((held, 60), (held, 60))
    assert "wiped: 60. `dfs drive undo /d`" in text
