"""Sizes and times as people write them."""

import pytest

from dfs.config import units


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("4096", 4096),
        ("1e+06", 10**6),
        ("10Gi", 10 << 30),
        (".5\xa0GByte", 1 << 29),
        ("1E", 1 << 60),
        ("256MB", 256 << 20),
        ("256 MiB", 256 << 20),
        ("1.5t", 3 << 39),
        (" 5 g ", 5 << 30),
    ],
)
def test_sizes(text: str, count: int) -> None:
    assert units.size(text) == count


@pytest.mark.parametrize(
    ("text", "span"),
    [
        ("90", 90.0),
        ("2.5s", 2.5),
        ("500 ms", 0.5),
        ("30m", 1800.0),
        ("1h 30min", 5400.0),
        ("14 Days", 1_209_600.0),
    ],
)
def test_times(text: str, span: float) -> None:
    assert units.seconds(text) == span


def test_switches() -> None:
    assert [units.switch(text) for text in ("True", "yes", " ON ")] == [True] * 3
    assert [units.switch(text) for text in ("false", "No", "off")] == [False] * 3
    with pytest.raises(ValueError, match="neither true nor false"):
        units.switch("maybe")


@pytest.mark.parametrize("text", ["", "G", "1,5G", "-1", "5 5", "9" * 100, "8E", "0.5", "1.000"])
def test_what_is_no_size(text: str) -> None:
    with pytest.raises(ValueError, match=r"no size such as|more than any file system holds"):
        units.size(text)


@pytest.mark.parametrize("text", ["", "s", "1,5s", "-1s", "5 5", "2x", "5m 3"])
def test_what_is_no_time(text: str) -> None:
    with pytest.raises(ValueError, match="not a time such as 90s"):
        units.seconds(text)


def test_a_comma_gets_its_remedy() -> None:
    with pytest.raises(ValueError, match=r"write 1\.5G"):
        units.size("1,5G")
    with pytest.raises(ValueError, match="no separator for thousands"):
        units.size("1,500G")


def test_a_number_in_quotes_has_the_unit_of_its_key() -> None:
    assert units.number("delay_ms", "5") == 5
    assert units.number("ahead_kb", "128") == units.number("ahead_kb", "128K") == 128
    assert units.count("1e+06") == 10**6


def test_dates() -> None:
    for text in ("2026-03-01T09:30:00z", "1.3.2026, 9:30 UTC", " 2026/3/1 09:30 +0000"):
        assert units.moment(text).isoformat() == "2026-03-01T09:30:00+00:00"
    for text in ("03/01/2026", "1.3.26"):
        with pytest.raises(ValueError, match="isoformat"):
            units.moment(text)
