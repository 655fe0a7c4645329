"""Handles unknown and renamed keys in configuration files.

Files that were written for an earlier release keep working. Renamed keys are read under their new
names, and the log names these. An unknown key is refused with its likely cause: a misspelling, or a
place under the wrong [table].
"""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Mapping
from typing import Any

# By kind of file, table and old key: the present key, or "" if it has no effect any more.
_RENAMED: dict[tuple[str, str, str], str] = {
    ("Master", "limits", "max_chunks_per_request"): "",
    ("Chunkserver", "limits", "settle_after_s"): "rest_after_s",
}
# The keys of a file, and for each table the keys in it. None: any value, or a table with any keys.
Shape = Mapping[str, Mapping[str, None] | None]


def rename(kind: str, table: dict[str, Any]) -> Iterator[str]:
    """Give renamed keys their new names. Yields notes for the log."""
    for (where, section, old), new in _RENAMED.items():
        keys = table.get(section)
        if where != kind or not isinstance(keys, dict) or old not in keys:
            continue
        value = keys.pop(old)
        if new:
            keys.setdefault(new, value)
            yield f"{section}: {old} is called {new} now"
        else:
            yield f"{section}: {old} has no effect any more, remove it"


def problem(shape: Shape, table: Mapping[str, Any]) -> str:
    """Return what is wrong with the first unknown key, or ""."""
    for key, value in table.items():
        if key not in shape:
            return _unknown(key, "", shape, shape)
        if not isinstance(value, dict):
            continue
        known = shape[key]
        for below in value:
            if below in shape if known is None else below not in known:
                return f"{key}: {_unknown(below, key, known or {}, shape)}"
    return ""


def _unknown(key: str, section: str, known: Mapping[str, Any], shape: Shape) -> str:
    text = f"unknown key {key!r}"
    if section and key in shape:
        return f"{text}: it belongs above the first [table] of the file"
    homes = [name for name, keys in shape.items() if keys and key in keys]
    if homes:
        return f"{text}: it belongs under [{homes[0]}]"
    likely = difflib.get_close_matches(key.strip().lower().replace("-", "_"), known, 1, 0.8)
    return f"{text}: is {likely[0]!r} meant?" if likely else f"{text}; known are {_list(known)}"


def _list(known: Mapping[str, Any]) -> str:
    return ", ".join(sorted(known))
