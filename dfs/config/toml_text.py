"""Parses TOML files as various editors save them.

It accepts UTF-8 with and without a byte order mark, UTF-16, and the line ends of all systems. An
error names the line, and the cause if it is a common one: typographic quotes, spaces or ``` from a
web page, text without quotes, an old 8-bit encoding.
"""

from __future__ import annotations

import codecs
import re
import tomllib
import unicodedata
from typing import Any

_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_QUOTES = "“”„‟‘’‚‛«»″′"
_PLACE = re.compile(r"at line (\d+)")
_UNQUOTED = re.compile(r"\s*[\w.\"-]+\s*=\s*([\w/.~][^\"'#]*)")


def parse(data: bytes) -> dict[str, Any]:
    """Parse the contents of a file. Raises ValueError with one line for the user."""
    text = _decoded(data).replace("\r\n", "\n").replace("\r", "\n").rstrip("\0\x1a")
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"{error}{_usual_cause(text, str(error))}") from None
    except RecursionError:
        raise ValueError("brackets in brackets, too many of them") from None


def _decoded(data: bytes) -> str:
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "utf-8")
    if encoding == "utf-8" and b"\0" in data[:2]:  # no UTF-8 text begins like this
        encoding = "utf-16-be" if data[:1] == b"\0" else "utf-16-le"
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        text = f"line {line} has a character that is not valid {encoding.upper()[:6].rstrip('-')}"
        raise ValueError(f"{text}: save the file as UTF-8") from None


def _usual_cause(text: str, error: str) -> str:
    """Return a common cause to add to the parser's error, which names the line, or ""."""
    place = _PLACE.search(error)
    line = text.split("\n")[int(place[1]) - 1] if place else ""
    if line.lstrip().startswith("```"):
        return ": ``` is no part of the file, remove it"
    for character in line:
        if character in _QUOTES:
            return f': {character} is a typographic quote, write "'
        if not character.isascii() and unicodedata.category(character) in ("Zs", "Cf"):
            return f": it has an invisible {unicodedata.name(character, 'character')}, remove it"
    if not error.startswith(("Invalid value", "Expected newline")):
        return ""
    unquoted = _UNQUOTED.fullmatch(line.partition("#")[0].rstrip())
    return f': text and units need quotes: "{unquoted[1]}"' if unquoted else ""
