"""Cuts texts and questions into tokens. Pure. Engines only split at spaces, so all find the same.

Tokens have no case and no accents. In scripts without spaces each letter is a token, and a word is
found as a phrase. A name is also indexed by its trigrams, so that any part of it is found.
"""

from __future__ import annotations

import re
import unicodedata
from typing import NamedTuple

TOKEN_MAX, TERMS_MAX, PHRASE_MAX = 40, 16, 64  # letters; terms of a question; tokens of a phrase
PREFIX_LEAST, BARE_PREFIX_LEAST = 2, 4  # letters, with and without a star
BEFORE, AFTER = 60, 140  # letters of a snippet
_UNSPACED = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u3400-\u9fff\U00020000-\U0003134f"
_TOKEN = re.compile(rf"[{_UNSPACED}]|[^\W_{_UNSPACED}]{{1,{TOKEN_MAX}}}")
_PLAIN_TOKEN = re.compile(rf"[a-z0-9]{{1,{TOKEN_MAX}}}")
_TERM = re.compile(r'["“„]([^"“”]*)["“”]?|(\S+)')


class _Folding(dict[int, str]):
    """A table for `str.translate` that fills itself. With `length` 1, positions stay."""

    def __init__(self, length: int | None = None) -> None:
        self._length = length

    def __missing__(self, code: int) -> str:
        letters = unicodedata.normalize("NFKD", chr(code).casefold()).casefold()
        plain = "".join(one for one in letters if not unicodedata.combining(one) and one != "\xad")
        self[code] = plain if self._length is None else (plain or chr(code))[:1]
        return self[code]


_FOLDED, _IN_PLACE = _Folding(), _Folding(1)


class Term(NamedTuple):
    """Tokens that follow each other. If it `is_prefix`, its one token may go on."""

    tokens: tuple[str, ...]
    is_prefix: bool = False


def folded(text: str) -> str:
    """Return the text without case and accents."""
    return text.lower() if text.isascii() else text.translate(_FOLDED)


def tokens(text: str) -> list[str]:
    text = folded(text)
    return (_PLAIN_TOKEN if text.isascii() else _TOKEN).findall(text)


def trigrams(name: str) -> list[str]:
    """Return three letters from each place on, and fewer at the end."""
    name = "".join("/" if one.isspace() or not one.isprintable() else one for one in folded(name))
    return [name[at : at + 3] for at in range(len(name))]


def name_parts(question: str) -> list[str]:
    """Return what a folded name has to contain."""
    found = (phrase or word.strip("*") for phrase, word in _TERM.findall(question))
    return [part for part in map(folded, found) if part][:TERMS_MAX]


def name_terms(question: str) -> list[Term]:
    """Return the terms that find these parts among trigrams."""
    each = (trigrams(part[:PHRASE_MAX]) for part in name_parts(question))
    return [Term(tuple(one[:-2] or one[:1]), len(one) < 3) for one in each]


def text_terms(question: str) -> list[Term]:
    """A word also finds longer ones, unless it is short or in quotes."""
    terms = list[Term]()
    for phrase, word in _TERM.findall(question):
        if found := tuple(tokens(phrase or word)[:PHRASE_MAX]):
            least = PREFIX_LEAST if word.endswith("*") else BARE_PREFIX_LEAST
            terms.append(Term(found, bool(word) and len(found) == 1 and len(found[0]) >= least))
    return terms[:TERMS_MAX]


def snippet(text: str, terms: list[Term]) -> str:
    """Return the words around the first term that is there; else the beginning."""
    plain = text.lower() if text.isascii() else text.translate(_IN_PLACE)
    patterns = (r"[\W_]*".join(map(re.escape, term.tokens)) for term in terms)
    places = (re.search(f"(?<![a-z0-9]){one}", plain) for one in patterns)
    at = next((found.start() for found in places if found), 0)
    start, stop = max(0, at - BEFORE), at + AFTER
    before, after = text[start:at], text[at:stop]
    before = "…" + before.partition(" ")[2] if start and " " in before else before
    after = after.rpartition(" ")[0] + "…" if stop < len(text) and " " in after else after
    return " ".join((before + after).split())
