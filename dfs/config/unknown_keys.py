"""Explains unknown keys in configuration files.

Such a key is refused with its likely cause: a misspelling, a place under the wrong [table], or a
new name.
"""

import difflib
from collections.abc import Mapping
from typing import Any

_REMEDIES = {
    "max_chunks_per_request": "remove it",
    "settle_after_s": "it is called 'rest_after_s' now",
}
# The keys of a file, and for each table the keys in it. None: any value, or a table with any keys.
Shape = Mapping[str, Mapping[str, None] | None]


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
    if key in _REMEDIES:
        return f"{text}: {_REMEDIES[key]}"
    if section and key in shape:
        return f"{text}: it belongs above the first [table] of the file"
    homes = [name for name, keys in shape.items() if keys and key in keys]
    if homes:
        return f"{text}: it belongs under [{homes[0]}]"
    likely = difflib.get_close_matches(key.strip().lower().replace("-", "_"), known, 1, 0.8)
    return f"{text}: is {likely[0]!r} meant?" if likely else f"{text}; known are {_list(known)}"


def _list(known: Mapping[str, Any]) -> str:
    return ", ".join(sorted(known))
