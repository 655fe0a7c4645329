"""Parses sizes, times and switches: `500M`, `256 MiB`, `90s`, `1h 30min`, `yes`.

Both configuration files and the command line use this module. Sizes are powers of 1024, as `ls -h`
and `df -h` show them. Upper and lower case are equal. A number without a unit has the unit of its
key or option: bytes or seconds.
"""

from __future__ import annotations

import re

SIZE_END = 2**63  # the end of the numbers that messages and rows can hold
_DIGITS_MAX = 99
_POWERS = "KMGTPE"
_SIZE = re.compile(rf"(\d+(?:\.\d+)?)\s*([{_POWERS}]?)(?:i?B)?", re.IGNORECASE)
_PART = r"(\d+(?:\.\d+)?)\s*([a-z]+)\s*"
_SPAN = re.compile(rf"(?:{_PART})+", re.IGNORECASE)
_PLAIN = re.compile(r"\d+(?:\.\d+)?")
_ON, _OFF = ("true", "yes", "on"), ("false", "no", "off")
_SECONDS = {
    **dict.fromkeys(("ms",), 0.001),
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hour", "hours"), 3600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
}


def size(text: str) -> int:
    """Return a size in bytes. Raises ValueError with a sentence for the user."""
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        raise ValueError(f"{text!r} is no size such as 500M or 1.5T")
    number, unit = found.groups()
    if len(number) > _DIGITS_MAX:
        raise ValueError("that is more than any file system holds")
    power = _POWERS.index(unit.upper()) + 1 if unit else 0
    count = int(float(number) * 1024**power) if "." in number else int(number) * 1024**power
    if count >= SIZE_END:
        raise ValueError(f"{text!r} is more than any file system holds")
    return count


def seconds(text: str) -> float:
    """Return a time in seconds. Raises ValueError with a sentence for the user."""
    text = text.strip()
    if _PLAIN.fullmatch(text):
        return float(text)
    parts = re.findall(_PART, text.lower()) if _SPAN.fullmatch(text) else []
    if not parts or any(unit not in _SECONDS for _, unit in parts):
        raise ValueError(f"{text!r} is not a time such as 90s, 30m, 2h or 1d")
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
    if key.endswith("_kb"):
        return size(text) / 1024
    if key.endswith("_ms"):
        return seconds(text) * 1000
    if key.endswith("_s"):
        return seconds(text)
    if not _PLAIN.fullmatch(text.strip()):
        raise ValueError(f"{text!r} is no number")
    return float(text)
