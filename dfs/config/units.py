"""Parses sizes, counts, times, dates and switches: `500M`, `1e+06`, `90s`, `1h 30min`, `yes`.

Both configuration files and the command line use this module. Sizes are powers of 1024, as `ls -h`
and `df -h` show them. Upper and lower case are equal. A number without a unit has the unit of its
key or option: bytes or seconds. A comma is never guessed at, since 1,500 means two numbers.
"""

import re
from datetime import datetime
from fractions import Fraction

SIZE_END = 2**63  # the end of the numbers that messages and rows can hold
_DIGITS_MAX = 99
_POWERS = "KMGTPE"
_NUMBER = r"(?:\d+(?:_\d{3})*(?:\.\d+)?|\.\d+)(?:[eE][-+]?\d{1,2})?"
_SIZE = re.compile(rf"({_NUMBER})\s*(?:([{_POWERS}])i?)?(?:B|bytes?)?", re.IGNORECASE)
_PART = r"(\d+(?:\.\d+)?|\.\d+)\s*([a-z]+)\s*"
_SPAN = re.compile(rf"(?:{_PART})+", re.IGNORECASE)
_PLAIN = re.compile(_NUMBER)
_MAYBE_THOUSANDS = re.compile(r"\d{1,3}\.\d{3}")
_DATE = re.compile(r"(\d{1,4})([-./])(\d{1,2})\2(\d{1,4})(?:[T,\s]+(.*))?", re.IGNORECASE)
_ON, _OFF = ("true", "yes", "on"), ("false", "no", "off")
_SECONDS = {
    **dict.fromkeys(("ms",), 0.001),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86_400.0),
}


def size(text: str) -> int:
    """Return a size in bytes. Raises ValueError with a sentence for the user."""
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        raise ValueError(f"{text!r} is no size such as 500M or 1.5T{_comma_hint(text)}")
    number, unit = found.groups()
    if len(number) > _DIGITS_MAX:
        raise ValueError("that is more than any file system holds")
    power = _POWERS.index(unit.upper()) + 1 if unit else 0
    exact = Fraction(number) * 1024**power
    if 0 < exact < 1 or (not unit and not _is_whole(number)):  # 0 often means "no limit"
        raise ValueError(f"{text!r} is no size such as 500M or 1.5T: bytes have no fractions")
    if exact >= SIZE_END:
        raise ValueError(f"{text!r} is more than any file system holds")
    return int(exact)


def count(text: str) -> int:
    """Return a whole number, also from `1e+06` as Helm writes it. Raises ValueError."""
    number = text.strip()
    if len(number) > _DIGITS_MAX or not _PLAIN.fullmatch(number) or not _is_whole(number):
        raise ValueError(f"{text!r} is no whole number: write only digits, such as 1000000")
    return int(Fraction(number))


def _is_whole(number: str) -> bool:
    return Fraction(number).denominator == 1 and not _MAYBE_THOUSANDS.fullmatch(number)


def _comma_hint(text: str) -> str:
    if re.fullmatch(r"\s*\d+,\d{1,2}\D*", text):
        return f": write {text.strip().replace(',', '.')}"
    return ": use no separator for thousands" if re.search(r"\d[,.'\s]\d{3}", text) else ""


def moment(text: str) -> datetime:
    """Parse ISO 8601, 2026/3/1 or 1.3.2026, perhaps with a time and a zone. Raises ValueError.

    3/1/2026 is refused: it is in March or in January.
    """
    text = re.sub(r"\s*(UTC|GMT|Z)$", "Z", text.strip(), flags=re.IGNORECASE)
    if found := _DATE.fullmatch(text):
        year, separator, month, day, clock = found.groups()
        if separator == "." and len(day) == 4:
            year, day = day, year
        text = f"{year}-{month:0>2}-{day:0>2}"
        if clock:
            text += "T" + re.sub(r"^(?=\d:)", "0", re.sub(r"\s+(?=[-+])", "", clock))
    return datetime.fromisoformat(text)


def seconds(text: str) -> float:
    """Return a time in seconds. Raises ValueError with a sentence for the user."""
    text = text.strip()
    if _PLAIN.fullmatch(text):
        return float(text)
    parts = re.findall(_PART, text.lower()) if _SPAN.fullmatch(text) else []
    if not parts or any(unit not in _SECONDS for _, unit in parts):
        raise ValueError(f"{text!r} is not a time such as 90s, 30m, 2h or 1d{_comma_hint(text)}")
    return sum(float(number) * _SECONDS[unit] for number, unit in parts)


def switch(text: str) -> bool:
    """Return whether the text means "on". Raises ValueError."""
    said = text.strip().lower()
    if said not in (*_ON, *_OFF):
        raise ValueError(f"{text!r} is neither true nor false")
    return said in _ON


def number(key: str, text: str) -> float:
    """Parse a number in the unit with which the key ends. Raises ValueError."""
    if key.endswith(("_bytes", "_bytes_per_s")):
        return size(text.strip().removesuffix("/s"))
    if key.endswith(("_kb", "_ms")) and _PLAIN.fullmatch(text.strip()):
        return float(text)
    if key.endswith("_kb"):
        return size(text) / 1024
    if key.endswith("_ms"):
        return seconds(text) * 1000
    if key.endswith("_s"):
        return seconds(text)
    if not _PLAIN.fullmatch(text.strip()):
        raise ValueError(f"{text!r} is no number{_comma_hint(text)}")
    return float(text)
