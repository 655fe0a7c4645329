"""Finds the names that a misspelled one may have meant, for messages and for a stored Deny."""

import difflib
from collections.abc import Iterable

SHOWN_MAX = 80
LIKENESS = 0.8


def shown(value: object) -> str:
    return repr(value[:SHOWN_MAX]) if isinstance(value, str) else repr(value)[:SHOWN_MAX]


def similar(name: str, known: Iterable[str]) -> list[str]:
    """The most similar one comes first."""
    by_lower = {one.lower(): one for one in known}
    found = difflib.get_close_matches(name[:SHOWN_MAX].lower(), by_lower, len(by_lower), LIKENESS)
    return [by_lower[one] for one in found]


def unknown(what: str, name: str, known: Iterable[str], otherwise: str) -> str:
    """A message. `otherwise` is its remedy if nothing is similar."""
    nearest = similar(name, known)
    remedy = f"did you mean {nearest[0]}?" if nearest else otherwise
    return f"{shown(name)} is no {what}: {remedy}"
