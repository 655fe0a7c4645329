"""Parses the Range header (RFC 9110, section 14). Pure. Only single byte ranges count."""

import re

_RANGE = re.compile(r"\s*bytes\s*=\s*(\d{0,99})\s*-\s*(\d{0,99})\s*", re.ASCII | re.IGNORECASE)


def byte_range(header: str, size_bytes: int) -> tuple[int, int] | None:
    """Return start and stop of the requested bytes; None if the header is to be ignored.

    The range cannot be satisfied if it starts at or after `size_bytes`.
    """
    found = _RANGE.fullmatch(header)
    first, last = found.groups() if found else ("", "")
    if not first:
        return (max(0, size_bytes - int(last)), size_bytes) if last else None
    if not last:
        return int(first), size_bytes
    return (int(first), min(int(last) + 1, size_bytes)) if int(first) <= int(last) else None
