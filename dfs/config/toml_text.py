"""Parses TOML files as various editors save them.

`text_file` decodes them. An error names the line, and the cause if it is a common one: typographic
quotes, spaces or ``` from a web page, text without quotes.
"""

import re
import tomllib
import unicodedata
from typing import Any

from dfs.config import text_file

_QUOTES = "“”„‟‘’‚‛«»″′"
_PLACE = re.compile(r"at line (\d+)")
_UNQUOTED = re.compile(r"\s*[\w.\"-]+\s*=\s*([\w/.~][^\"'#]*)")


def parse(data: bytes) -> dict[str, Any]:
    """Parse the contents of a file. Raises ValueError with one line for the user."""
    text = text_file.decode(data)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"{error}{_usual_cause(text, str(error))}") from None
    except RecursionError:
        raise ValueError("brackets in brackets, too many of them") from None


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
