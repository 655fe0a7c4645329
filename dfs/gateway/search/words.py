"""Cuts texts and questions into tokens. Pure. Engines only split at spaces, so all find the same.

Tokens have no case and no accents. In scripts without spaces each letter is a token, and a word is
found as a phrase. A name is also indexed by its trigrams, so that any part of it is found.
Hyphenated words, numbers and dates are also indexed in their other usual spellings.
"""

import functools
import re
import unicodedata
from bisect import bisect_right
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from anyascii import anyascii

TOKEN_MAX, TERMS_MAX, PHRASE_MAX = 40, 16, 64  # letters; terms of a question; tokens of a phrase
PREFIX_LEAST, BARE_PREFIX_LEAST = 2, 4  # letters, with and without a star
BEFORE, AFTER = 60, 140  # letters of a snippet
_UNSPACED = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u3400-\u9fff\U00020000-\U0003134f"
_TOKEN = re.compile(rf"[{_UNSPACED}]|[^\W_{_UNSPACED}]{{1,{TOKEN_MAX}}}")
_PLAIN_TOKEN = re.compile(rf"[a-z0-9]{{1,{TOKEN_MAX}}}")
_TERM = re.compile(r'["“„«»「]([^"“”«»」]*)["“”«»」]?|(\S+)')
_GAP = "_"  # a token that no question has, so that no phrase goes across it
_STEP_LETTERS = 4096
# Forms that Unicode keeps apart, though people type one for the other.
_ALIKE = {
    **dict.fromkeys("‘’ʼ´", "'"),
    **dict.fromkeys("‐‑‒–—−", "-"),
    "\N{ARABIC TATWEEL}": "",
    "\N{ARABIC LETTER FARSI YEH}": "\N{ARABIC LETTER YEH}",
    "\N{ARABIC LETTER ALEF MAKSURA}": "\N{ARABIC LETTER YEH}",
    "\N{ARABIC LETTER KEHEH}": "\N{ARABIC LETTER KAF}",
    "\N{ZERO WIDTH SPACE}": " ",
    "\N{TRADE MARK SIGN}": " ",
}
_LINE_END_HYPHEN = re.compile(r"[-\xad‐](?<=[^\W\d].)[ \t]{0,9}\r?\n\s{0,80}(?=[^\W\d])")
_NUMBER = re.compile(
    r"(?<![0-9.,])(?:(?P<iso>[0-9]{4}-[01][0-9]-[0-3][0-9])"
    r"|(?P<dotted>[0-3]?[0-9]\.[01]?[0-9]\.[0-9]{4})"
    r"|(?P<whole>[0-9]{1,3}(?:[,.'’ \xa0\u202f][0-9]{3}){1,5}|[0-9]{4,15}(?=[.,][0-9]))"
    r"(?P<cents>[.,][0-9]{1,2})?)(?![0-9])"
)
_WITH_UMLAUT = re.compile(r"\b\w{0,40}?(?:[äöü]|[aou]\u0308)[\w\u0308]{0,40}", re.IGNORECASE)
_AFTER_COLOUR = re.compile(r"\x1b\[[0-9;]{0,20}m(\w{1,40})")  # in the log of a terminal
_UMLAUTS = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue"})
SPELLINGS_MAX = 50_000  # of one text


class _Folding(dict[int, str]):
    """A table for `str.translate` that fills itself."""

    def __missing__(self, code: int) -> str:
        letter = _ALIKE.get(chr(code), chr(code))
        letters = unicodedata.normalize("NFKD", letter.casefold()).casefold()
        self[code] = "".join(map(_plain_form, letters))
        return self[code]


def _plain_form(letter: str) -> str:
    name = unicodedata.name(letter, "")
    is_invisible = unicodedata.category(letter) == "Cf" or name.startswith("VARIATION SELECTOR")
    if is_invisible or unicodedata.combining(letter):
        return ""
    if name.startswith("LATIN") or letter.isdecimal():  # ı, ł, ø, œ; the digits of all scripts
        return anyascii(letter).lower()
    return _ALIKE.get(letter, letter)


_FOLDED = _Folding()


class Term(NamedTuple):
    """Tokens that follow each other. If it `is_prefix`, its one token may go on."""

    tokens: tuple[str, ...]
    is_prefix: bool = False
    respelled: tuple[str, ...] = ()  # these tokens match, too
    is_infix: bool = False  # a prefix that may also begin inside a token, as in a compound

    def alternatives(self) -> list[Term]:
        return [
            Term(one, self.is_prefix, is_infix=self.is_infix)
            for one in (self.tokens, self.respelled)
            if one
        ]


def folded(text: str) -> str:
    """Return the text without case and accents."""
    return text.lower() if text.isascii() else text.translate(_FOLDED)


def tokens(text: str) -> list[str]:
    text = folded(text)
    return (_PLAIN_TOKEN if text.isascii() else _TOKEN).findall(text)


def indexed(text: str) -> str:
    """Return the tokens of a text and of its other spellings, with spaces between."""
    return f" {_GAP} ".join(" ".join(tokens(one)) for one in (text, *_spellings(text)))


def _spellings(text: str) -> dict[str, int]:
    """Return other spellings of parts of the text, each with its first position."""
    positions = dict[str, int]()
    for position, spelling in islice(_respelled(text), SPELLINGS_MAX):
        positions.setdefault(spelling, position)
    return positions


def _respelled(text: str) -> Iterator[tuple[int, str]]:
    for found in _LINE_END_HYPHEN.finditer(text):  # with some words around it, for phrases
        start = max(0, found.start() - BEFORE)
        stop = found.end() + BEFORE
        whole_words = _LINE_END_HYPHEN.sub("", text[start:stop]).split()
        yield found.start(), " ".join(whole_words[bool(start) : -1 if stop < len(text) else None])
    for found in _NUMBER.finditer(text):
        yield from ((found.start(), spelling) for spelling in _number_spellings(found))
    for found in _AFTER_COLOUR.finditer(text):
        yield found.start(), found[1]
    for found in () if text.isascii() else _WITH_UMLAUT.finditer(text):
        yield found.start(), _without_umlauts(found[0])


def _without_umlauts(text: str) -> str:
    return unicodedata.normalize("NFC", text).lower().translate(_UMLAUTS)


def forms(text: str) -> list[str]:
    """Return a name or a word folded, and also with ae, oe and ue if it has umlauts."""
    return list(dict.fromkeys((folded(text), folded(_without_umlauts(text)))))


def _number_spellings(found: re.Match[str]) -> list[str]:
    """Tokens have no separators, so 15.03.2026 also stands for 15/03/2026."""
    if found["whole"]:
        whole = int(re.sub(r"\D", "", found["whole"]))
        cents = found["cents"] or ""
        return [f"{whole:,}{cents}" if found["whole"].isdigit() else f"{whole}{cents}"]
    if found["dotted"]:
        day, month, year = map(int, found[0].split("."))
        return [f"{year}-{month:02}-{day:02}"]
    year, month, day = map(int, found[0].split("-"))
    spellings = [f"{day:02}.{month:02}.{year}", f"{day}.{month}.{year}", f"{month}/{day}/{year}"]
    has_time = found.string.startswith("T", found.end())  # which joins the day's token
    return [*spellings, found[0]] if has_time else spellings


def trigrams(name: str) -> list[str]:
    """Return three letters from each place on, and fewer at the end."""
    name = "".join("/" if one.isspace() or not one.isprintable() else one for one in folded(name))
    return [name[at : at + 3] for at in range(len(name))]


def name_forms(question: str) -> list[list[str]]:
    """Return the parts that a name has to contain, each in one of its `forms`."""
    found = (phrase or word.strip("*") for phrase, word in _TERM.findall(question))
    return [part for part in map(forms, found) if part[0]][:TERMS_MAX]


def has_too_many_terms(question: str) -> bool:
    """Whether a search would leave out some of them."""
    return len(_TERM.findall(question)) > TERMS_MAX


def name_terms(question: str) -> list[Term]:
    """Return the terms that find these parts among trigrams."""
    terms = []
    for part in name_forms(question):
        each = [trigrams(form[:PHRASE_MAX]) for form in part]
        typed, *respelled = (tuple(one[:-2] or one[:1]) for one in each)
        is_prefix = len(each[0]) < 3
        terms.append(Term(typed, is_prefix, respelled[0] if respelled and not is_prefix else ()))
    return terms


def text_terms(question: str) -> list[Term]:
    """A word also finds longer ones, unless it is short or in quotes."""
    terms = list[Term]()
    for phrase, word in _TERM.findall(question):
        if found := tuple(tokens(phrase or word)[:PHRASE_MAX]):
            least = PREFIX_LEAST if word.endswith("*") else BARE_PREFIX_LEAST
            is_prefix = bool(word) and len(found) == 1 and len(found[0]) >= least
            respelled = tuple(tokens(_without_umlauts(phrase or word))[: len(found)])
            is_infix = is_prefix and word.startswith("*") and len(found[0]) >= BARE_PREFIX_LEAST
            terms.append(Term(found, is_prefix, () if respelled == found else respelled, is_infix))
    return terms[:TERMS_MAX]


def position_of(text: str, terms: list[Term], *, in_any_spelling: bool = False) -> int | None:
    """Return where the text has the first term that is there."""
    plain = folded(text)
    patterns = [_pattern(one) for term in terms for one in term.alternatives()]
    for pattern in patterns:
        if found := pattern.search(plain):
            return _unfolded_position(text, found.start())
    for spelling, position in _spellings(text).items() if in_any_spelling else ():
        if any(pattern.search(folded(spelling)) for pattern in patterns):
            return position
    return None


@functools.lru_cache(4 * TERMS_MAX)
def _pattern(term: Term) -> re.Pattern[str]:
    letter = rf"[^\W_{_UNSPACED}]"
    first, *others = map(re.escape, term.tokens)
    if term.is_infix:
        return re.compile(first)
    if re.match(letter, term.tokens[0]):  # a pattern that begins with plain text is much faster
        first += f"(?<!{letter}{first})"
    ends_word = not term.is_prefix and re.match(letter, term.tokens[-1])
    return re.compile(r"[\W_]*".join((first, *others)) + (f"(?!{letter})" if ends_word else ""))


def _unfolded_position(text: str, position: int) -> int:
    """Folding changes the length of some letters, such as ß."""
    start = 0
    while (length := len(folded(text[start : start + _STEP_LETTERS]))) <= position:
        position -= length
        start += _STEP_LETTERS
    stops = range(start + 1, start + _STEP_LETTERS + 1)
    return start + bisect_right(stops, position, key=lambda stop: len(folded(text[start:stop])))


def snippet(text: str, terms: list[Term]) -> str:
    """Return the words around the first term that is there; else the beginning."""
    return passage_at(text, position_of(text, terms, in_any_spelling=True) or 0)


def passage_at(text: str, at: int) -> str:
    """Return the words around a position."""
    start, stop = max(0, at - BEFORE), at + AFTER
    before, after = text[start:at], text[at:stop]
    before = "…" + before.partition(" ")[2] if start and " " in before else before
    after = after.rpartition(" ")[0] + "…" if stop < len(text) and " " in after else after
    return " ".join((before + after).split())
