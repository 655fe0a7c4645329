"""Reads the moments that people type, for all commands and routes. Pure, but for the local zone.

A text is a distance (`10m`, `an hour ago`, `in 3 days`), or else a day, a time of day and a zone,
of which any may be missing. Days are counted in the calendar, so a change of the clocks moves
nothing. A time that the clocks showed twice means the first one, and one that they skipped is
refused. So is all that could mean two days or two zones.
"""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from dfs.config import units

FORMS = "10m, '2 hours ago', 14:30, 2pm, 'yesterday 14:00' or '2026-03-01 14:30'"
TEXT_MAX = 100
SOON = timedelta(hours=1)  # a time of day that comes so soon is today's, not yesterday's
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND, _SECOND, _MINUTE = (timedelta(seconds=one) for one in (1e-6, 1, 60))

_MONTHS = (
    *("january", "february", "march", "april", "may", "june", "july", "august", "september"),
    *("october", "november", "december"),
)
_WEEKDAYS = "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"
_NEAR_DAYS = {"yesterday": -1, "today": 0, "tomorrow": 1}
_NUMBERS = "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"
# Hours east of UTC. IST, CST and BST name several zones, so they count only where they are local.
_ZONES = {
    **dict.fromkeys(("UTC", "GMT", "Z", "WET"), 0),
    **{"WEST": 1, "CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "MSK": 3, "JST": 9, "KST": 9},
    **{"AEST": 10, "AEDT": 11, "NZST": 12, "NZDT": 13},
    **{"EST": -5, "EDT": -4, "MST": -7, "MDT": -6, "PST": -8, "PDT": -7},
}
_OFFSET = re.compile(r"(?:UTC|GMT)?([-+])(0?\d|1[0-4])(?::?([0-5]\d))?", re.IGNORECASE)
_CLOCK = re.compile(
    r"(?<![\d.:/+-])(?P<hour>\d\d?)(?:[:.](?P<minute>\d\d)(?::(?P<second>\d\d(?:\.\d+)?))?)?"
    r"(?:\s*(?P<half>[ap])\.?m\b\.?)?(?![\d.:/])",
    re.IGNORECASE,
)
_JOINED_ZONE = re.compile(r"((?::|T\d\d\.)\d\d(?:\.\d+)?)(Z|[-+]\d\d(?::?\d\d)?)$", re.IGNORECASE)
_DAY_OR_CLOCK = re.compile(r"(0?[1-9]|1\d|2[0-3])\.(0[1-9]|1[0-2])")
_HAS_SECONDS = re.compile(r"\d:\d\d:\d\d|\d[T_ ]\d{6}")


class Moment(NamedTuple):
    """`start` has the person's zone. `span` is a minute if the text has no seconds."""

    start: datetime
    span: timedelta = _MICROSECOND

    @property
    def start_ns(self) -> int:
        return (self.start - _EPOCH) // _MICROSECOND * 1000

    @property
    def last_ns(self) -> int:
        return self.start_ns + (self.span - _MICROSECOND) // _MICROSECOND * 1000


def shown(time_ns: int, zone: tzinfo | None = None) -> str:
    """Return a text that `read` takes for the same second. None is the local zone."""
    try:
        local = (_EPOCH + timedelta(seconds=time_ns // 10**9)).astimezone(zone)
    except OverflowError, OSError, ValueError:
        return f"{time_ns // 10**9} s after 1970"
    return f"{local:%Y-%m-%d %H:%M:%S %Z}"


def zone_named(name: str) -> tzinfo:
    """Return the zone of `Europe/Berlin`, `CET` or `+01:00`. Raises ValueError."""
    if name.upper() in _ZONES:
        return timezone(timedelta(hours=_ZONES[name.upper()]), name.upper())
    if offset := _OFFSET.fullmatch(name):
        sign, hours, minutes = offset.groups("0")
        return timezone(int(f"{sign}1") * timedelta(hours=int(hours), minutes=int(minutes)))
    if re.fullmatch(r"[A-Za-z]+(/[\w+-]+){1,2}", name, re.ASCII):
        with suppress(ZoneInfoNotFoundError, OSError):
            return ZoneInfo(name)
    raise ValueError(f"{name[:TEXT_MAX]!r} is no zone such as Europe/Berlin, UTC or +01:00")


class _UnclearError(ValueError):
    """The text is a time, but names no single moment."""


def read(text: str, *, now_ns: int, zone: tzinfo | None = None, ahead: bool = False) -> Moment:
    """Raises ValueError with a sentence for the user. None is the local zone.

    With `ahead`, `2h`, `14:30` and `friday` lie in the future, as an expiry does.
    """
    now = _EPOCH + now_ns // 1000 * _MICROSECOND
    try:
        if len(text) > TEXT_MAX:
            raise ValueError(text)
        words = " ".join(text.split())
        found = _at_distance(words, now, ahead=ahead) or _Calendar(now, zone, ahead).read(words)
        return found._replace(start=found.start.astimezone(zone))
    except _UnclearError as error:
        raise ValueError(f"{text!r} {error}") from None
    except ValueError, OverflowError, OSError:
        forms = "12h, 30d or 2030-12-31" if ahead else FORMS
        raise ValueError(f"{text[:TEXT_MAX]!r} is no time such as {forms}") from None


def _at_distance(text: str, now: datetime, *, ahead: bool) -> Moment | None:
    text = text.lower()
    if text == "now":
        return Moment(now)
    is_ahead = text.startswith("in ") or (ahead and not text.endswith("ago"))
    text = text.removeprefix("in ").removesuffix("ago").strip().replace(" and ", " ")
    text = re.sub(r"^half an? ", "0.5 ", text)
    text = re.sub(r"^an? ", "1 ", text)
    for number, word in enumerate(_NUMBERS, 1):
        text = re.sub(rf"\b{word}\b", str(number), text)
    with suppress(ValueError):
        if text[-1:].isalpha():
            distance = timedelta(seconds=units.seconds(text))
            return Moment(now + distance if is_ahead else now - distance)
    return None


class _Calendar:
    """Reads a day, a time of day and a zone."""

    def __init__(self, now: datetime, zone: tzinfo | None, ahead: bool) -> None:
        self._now, self._zone, self._ahead = now, zone, ahead
        self._persons_zone = zone
        self._is_own = False  # the text has an abbreviation of the person's zone

    def read(self, text: str) -> Moment:
        if _DAY_OR_CLOCK.fullmatch(text):
            raise _UnclearError("may be a day or a time of day: add the year, or use a colon")
        if re.match(r"\d\d?/\d\d?/\d", text):
            raise _UnclearError("may have the day or the month first: write it as 2026-03-01")
        text = self._without_zone(text)
        if re.search(r"\b(IST|CST|BST)\b", text, re.IGNORECASE):
            raise _UnclearError("may be in several zones: write one such as Asia/Kolkata or +05:30")
        try:
            wall, span = self._from_parts(text)
        except _UnclearError:
            raise
        except ValueError:  # the rarer forms of ISO 8601
            wall, span = units.moment(text), _SECOND if _HAS_SECONDS.search(text) else _MINUTE
        return Moment(self._placed(wall), _MICROSECOND if wall.microsecond else span)

    def _without_zone(self, text: str) -> str:
        text = re.sub(r"(:\d\d:\d\d),(?=\d)", r"\1.", text)
        words = _JOINED_ZONE.sub(r"\1 \2", text).split()
        for word in words[1:]:
            if word[0] in "+-" and not any(one["minute"] for one in _CLOCK.finditer(text)):
                continue  # an offset without a time of day is something else
            with suppress(ValueError):
                own = None if word.upper() in ("UTC", "GMT") else self._own_zone(word)
                self._zone, self._is_own = own or zone_named(word), own is not None
                return " ".join(other for other in words if other != word)
        return text

    def _own_zone(self, name: str) -> tzinfo | None:
        """Return the person's zone in winter or in summer, if it has that abbreviation."""
        for month in (1, 7):
            then = datetime(self._now.year, month, 15, tzinfo=UTC).astimezone(self._zone)
            if (then.tzname() or "").upper() == name.upper():
                return timezone(then.utcoffset() or timedelta(), name.upper())
        return None

    def _from_parts(self, text: str) -> tuple[datetime, timedelta]:
        text = re.sub(r"(?<![a-z])t(?=\d\d?[:.])|,|\b(at|on)\b", " ", text.lower())
        text = text.replace("noon", "12:00").replace("midnight", "0:00")
        clocks = [one for one in _CLOCK.finditer(text) if one["minute"] or one["half"]]
        if not clocks:
            return datetime.combine(self._day(text.split()), time()), _MINUTE
        found = clocks[-1]
        clock, rest = _clock_of(found), f"{text[: found.start()]} {text[found.end() :]}".split()
        day = self._day(rest) if rest else self._day_of(clock)
        is_weekday = len(rest) == 1 and _place_in(_WEEKDAYS, rest[0]) and not self._ahead
        if is_weekday and day > self._day_of(clock):  # today's has not come yet
            day -= timedelta(weeks=1)
        return datetime.combine(day, clock), _SECOND if found["second"] else _MINUTE

    def _day_of(self, clock: time) -> date:
        """Return the day on which the clocks last showed that time, or will next."""
        now = self._now.astimezone(self._zone).replace(tzinfo=None)
        today = datetime.combine(now.date(), clock)
        if self._ahead:
            return now.date() + timedelta(days=today <= now)
        return now.date() - timedelta(days=today > now + SOON)

    def _day(self, words: list[str]) -> date:
        today = self._now.astimezone(self._zone).date()
        match words:
            case [word] if word in _NEAR_DAYS:
                return today + timedelta(days=_NEAR_DAYS[word])
            case [word] | ["last" | "next", word] if weekday := _place_in(_WEEKDAYS, word):
                is_ahead = words[0] == "next" or (self._ahead and words[0] != "last")
                step = 1 if is_ahead else -1
                days = step * (weekday - today.isoweekday()) % 7
                return today + timedelta(days=step * (days or 7 * (is_ahead or len(words) > 1)))
            case [word, *rest] if _place_in(_WEEKDAYS, word):
                return self._day(rest)
            case [word] if re.fullmatch(r"\d+([-./])\d+\1\d+", word):
                return units.moment(word).date()
        return self._day_by_month(words, today)

    def _day_by_month(self, words: list[str], today: date) -> date:
        """`1 March 2026` or `Mar 1st`. Without a year it is the last such day, or the next."""
        (month,) = filter(None, (_place_in(_MONTHS, word) for word in words))
        others = (word for word in words if not _place_in(_MONTHS, word))
        day, *year = (int(re.sub(r"(st|nd|rd|th|\.)$", "", word)) for word in others)
        if year:
            (only,) = year
            if only < 1000:
                raise _UnclearError("has no clear year: write it with four digits")
            return date(only, month, day)
        distance = (month, day) > (today.month, today.day), (month, day) < (today.month, today.day)
        return date(
            today.year + distance[1] if self._ahead else today.year - distance[0], month, day
        )

    def _placed(self, wall: datetime) -> datetime:
        if wall.tzinfo is not None:
            return wall
        placed = wall.replace(tzinfo=self._zone).astimezone(UTC)
        if placed.astimezone(self._zone).replace(tzinfo=None) != wall:
            raise _UnclearError("does not exist, since the clocks were set forward then")
        own = placed.astimezone(self._persons_zone)
        if self._is_own and own.replace(tzinfo=None) != wall:
            raise _UnclearError(f"has the zone of another season: write {own.tzname()}, or no zone")
        return placed


def _clock_of(found: re.Match[str]) -> time:
    hour, half = int(found["hour"]), found["half"]
    if half:
        if not 1 <= hour <= 12:
            raise ValueError(hour)
        hour = hour % 12 + 12 * (half == "p")
    second, _, fraction = (found["second"] or "0").partition(".")
    return time(hour, int(found["minute"] or 0), int(second), int(fraction[:6].ljust(6, "0")))


def _place_in(names: tuple[str, ...], word: str) -> int:
    """Return the number of a month or weekday, from three or more of its letters; or 0."""
    word = word.removesuffix(".")
    fitting = (at for at, name in enumerate(names, 1) if len(word) > 2 and name.startswith(word))
    return next(fitting, 0)
