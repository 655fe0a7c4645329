"""How the values of conditions are read."""

import time
from collections.abc import Iterator

import pytest

from dfs.gateway.s3.auth.policy import operators
from dfs.gateway.s3.times import http_time, iso_time, seconds_of

NEW_YEAR_S = 1_767_225_600  # 2026, in UTC


@pytest.fixture
def in_berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    "text",
    [
        "2026-01-01",
        "2026-01-01T00:00:00",
        "2026-01-01T00:00:00Z",
        "2026-01-01T01:00:00+01:00",
        "Thu, 01 Jan 2026 00:00:00 GMT",
        "Thu, 01 Jan 2026 00:00:00 -0000",
    ],
)
def test_times_without_a_zone_are_of_utc(text: str) -> None:
    assert seconds_of(text) == NEW_YEAR_S
    asked = {"DateEquals": {"aws:CurrentTime": text}}
    assert operators.hold(asked, {"aws:currenttime": (str(NEW_YEAR_S),)})


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("9999-12-31T23:59:59Z", "9999-12-31T23:59:59.000Z"),
        ("9999-12-31T23:59:59-05:00", "9999-12-31T23:59:59.000Z"),  # where it is 10000 in UTC
        ("2026-01-01T00:00:00Z", "2026-01-01T00:00:00.000Z"),
    ],
)
def test_any_time_that_is_taken_can_be_shown(text: str, shown: str) -> None:
    """Else an object that is locked until then could not be read any more."""
    seconds = seconds_of(text)
    assert seconds is not None
    assert iso_time(seconds * 10**9) == shown
    assert shown[:4] in http_time(seconds * 10**9)


@pytest.mark.parametrize("number", [10, 10.0, "10", "+10", "1E1"])
def test_numbers_are_equal_however_they_are_written(number: object) -> None:
    asked = {"NumericEquals": {"s3:max-keys": number}}
    assert operators.hold(asked, {"s3:max-keys": ("10",)})


@pytest.mark.parametrize("text", ["\u0661\u0660", "1_0", "nan", "", "9" * 5000])
def test_what_is_no_plain_number_is_none(text: str) -> None:
    asked = {"NumericGreaterThan": {"s3:max-keys": 1}}
    assert not operators.hold(asked, {"s3:max-keys": (text,)})
