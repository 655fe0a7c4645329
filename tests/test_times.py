"""The reader of times takes what people type, in their zone, on any day of the year."""

import time
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from dfs.config import times

BERLIN = ZoneInfo("Europe/Berlin")
NOW = "2027-01-06 15:20:30"  # a Wednesday


def ns_of(wall: str, zone=BERLIN) -> int:
    return int(datetime.fromisoformat(wall).replace(tzinfo=zone).timestamp()) * 10**9


def understood(text: str, now: str = NOW, **how) -> str:
    found = times.read(text, now_ns=ns_of(now), zone=BERLIN, **how)
    return times.shown(found.start_ns, BERLIN).removesuffix(" CET")


@pytest.mark.parametrize(
    ("meant", "texts"),
    [
        (
            "2027-01-06 15:20:30",
            "now|0s|Wed Jan  6 14:20:30 UTC 2027|Wed, 06 Jan 2027 09:20:30 -0500",
        ),
        ("2027-01-06 14:20:30", "1h|60 min ago|an hour ago|One Hour Ago|half an hour and 30m ago"),
        ("2027-01-09 15:20:30", "in 3 days|in three days"),
        (
            "2027-01-06 14:00:00",
            "14:00|2pm|2 PM|2:00 p.m.|14.00|today at 2pm|14:00 CET|13:00Z|8am EST",
        ),
        (
            "2027-01-06 14:00:00",
            "13:00 UTC|14:00+01:00|14:00 +0100|22:00 Asia/Tokyo|wednesday 14:00",
        ),
        (
            "2027-01-05 14:00:00",
            "yesterday 14:00|2pm yesterday|Tuesday 2pm|last tue 14:00|Jan 5 14:00",
        ),
        (
            "2027-01-05 18:00:00",
            "18:00|6pm|5.1.2027, 18:00|2027/1/5 18:00|January 5th, 2027 6:00 PM",
        ),
        (
            "2027-01-05 18:00:00",
            "2027-01-05T17:00:00Z|2027-01-05_1800|20270105T1800|2027-01-05T17.00Z",
        ),
        ("2027-01-05 00:00:00", "yesterday|2027-01-05|20270105|5 Jan 2027|5.1.2027|tuesday"),
        ("2027-01-06 16:00:00", "16:00"),  # it comes so soon that yesterday is not meant
        ("2027-01-06 12:00:00", "noon|12pm|T12:00"),
        ("2026-12-30 18:00:00", "wednesday 18:00"),
        ("2027-01-06 00:00:00", "midnight|12am|today"),
        ("2026-12-30 00:00:00", "last wednesday|30 December|Dec 30"),
        (
            "2026-07-01 14:30:00 CEST",
            "2026-07-01 14:30|2026-07-01 14:30 CEST|2026-07-01T12.30Z|1.7.2026 14:30:00,0",
        ),
    ],
)
def test_people_type_a_moment_in_many_ways(meant, texts):
    for text in texts.split("|"):
        assert understood(text) == meant, text


def test_an_expiry_lies_ahead():
    for text, meant in {
        "2h": "2027-01-06 17:20:30",
        "14:00": "2027-01-07 14:00:00",
        "wednesday": "2027-01-13 00:00:00",
        "5 Jan": "2028-01-05 00:00:00",
        "tomorrow 9am": "2027-01-07 09:00:00",
    }.items():
        assert understood(text, ahead=True) == meant, text


@pytest.mark.parametrize(
    "text",
    [
        *("", "10", "3/1/2026", "25:00", "14:61", "13pm", "30 February 2026", "1 March 26", "soon"),
        *("14:30 IST", "14:30 Mars/Base", "14:30 +99", "14:30 ../../etc/passwd", "14:00 15:00"),
        *("12.03", "14:00-15:00", "yesterday -1", "2026-07-01 14:30 CET"),
        *("1 2 3", "9e99 days", "99999999999999w", "\0", "1" * 10_000),
    ],
    ids=lambda text: repr(text[:24]),
)
def test_what_names_no_single_moment_is_refused_with_the_text(text):
    with pytest.raises(
        ValueError, match=r"is no time such as|no clear year|may be|may have|another season"
    ):
        understood(text)


@pytest.mark.parametrize(
    "zone", ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Asia/Kolkata"]
)
@pytest.mark.parametrize("is_local", [False, True])
def test_it_is_right_on_every_day_of_a_year(zone, is_local, monkeypatch):
    own = ZoneInfo(zone)
    given = None if is_local else own
    with monkeypatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        for day in (datetime(2027, 1, 1, 9) + timedelta(days=days) for days in range(365)):
            now_ns, evening = ns_of(str(day), own), day - timedelta(hours=15)
            for text in ("18:00", "yesterday 6pm", times.shown(ns_of(str(evening), own), given)):
                found = times.read(text, now_ns=now_ns, zone=given)
                assert found.start_ns == ns_of(str(evening), own), (day, text)
    time.tzset()


def test_a_change_of_the_clocks_is_handled():
    assert understood("2026-10-25 2:30") == "2026-10-25 02:30:00 CEST"
    assert understood("2026-10-25 2:30 CET") == "2026-10-25 02:30:00"
    with pytest.raises(ValueError, match="the clocks were set forward"):
        understood("2026-03-29 2:30")


def test_a_time_without_seconds_covers_its_minute():
    for text, span_s in {
        "14:00": 60,
        "2027-01-05": 60,
        "14:00:00": 1,
        "2h": 0,
        "14:00:00.5": 0,
    }.items():
        found = times.read(text, now_ns=ns_of(NOW), zone=BERLIN)
        assert round((found.last_ns - found.start_ns) / 1e9) == span_s, text
