"""Decodes text as people save it, for search, the viewer, the editor and Markdown.

Unicode is recognised by its form. Other encodings are guessed by chardet, from a bounded sample.
It parses no structure, and is safe outside of a worker.
"""

from __future__ import annotations

import codecs
import re
from contextlib import suppress

import webencodings

_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32-le",  # before UTF-16, whose mark it begins with
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "utf-8",
}
SAMPLE_BYTES = 4096
_WESTERN = "cp1252"
_GUESSED = (
    *(f"cp{number}" for number in range(1250, 1258)),
    *("gb18030", "big5hkscs", "cp932", "euc_jis_2004", "cp949", "cp874"),
    *("koi8-r", "koi8-u", "cp866", "iso8859-2", "cp850", "mac-roman"),
)
# Programs write the larger set under the name of the smaller one.
_SUPERSETS = {"gbk": "gb18030", "shift_jis": "cp932", "euc_kr": "cp949", "big5": "big5hkscs"}
# The codecs whose Python names browsers do not know.
_LABELS = {
    **{superset: label.replace("euc_", "euc-") for label, superset in _SUPERSETS.items()},
    "utf-16-le": "utf-16le",
    "utf-16-be": "utf-16be",
    "euc_jis_2004": "euc-jp",
    "euc_jp": "euc-jp",
    "iso2022_jp_ext": "iso-2022-jp",
    "cp874": "windows-874",
    "mac-roman": "macintosh",
}
_WESTERN_LETTERS = "àáâãäåæçèéêëìíîïñòóôöøùúûüß"
_WESTERN_SIGNS = "€§©®™°²½×·«»‘’“”„–—…•\xa0"
_USUAL_IN_THE_WEST = _WESTERN_LETTERS + _WESTERN_LETTERS.upper() + _WESTERN_SIGNS
_USUAL_WORDS = re.compile(
    r"(?<![A-Za-z])(?:[£±µ](?![^\s0-9]{2})|[¿¡](?=[A-Z])|[0-9nN]+[ºª]|c?m³)|œu|õe".encode(_WESTERN)
)
# A byte that is rare in Western text, or letters without an ASCII one between them.
_NOT_WESTERN = re.compile(
    rb"[^\x00-\x7f%s]|[\xc0-\xff]{3}|[\x80-\xff]{4}|(?<![A-Za-z])[\xc0-\xff]{2}(?![A-Za-z])"
    % _USUAL_IN_THE_WEST.encode(_WESTERN)
)
_HIGH_BYTE = re.compile(rb"[\x80-\xff]")
_WORD = re.compile(rb"[^\x00-\x2f:-?]+")  # no encoding has these bytes inside a letter
_SAMPLED_SPAN_BYTES = 64 << 10
_WORD_BYTES = 64
# Windows-1254 differs from 1252 in six letters. Icelandic has them too, but also acute accents.
_TURKISH = re.compile(b"[%s]" % "ğĞıİşŞ".encode("cp1254"))
_NOT_TURKISH = re.compile(b"[%s]" % "áíóúæãº".encode(_WESTERN))
_DECLARATION = re.compile(
    rb"""(?:<meta\s[^<>]{0,200}?charset|\A<\?xml\s[^<>]{0,99}?encoding)\s*=\s*["']?([-\w]+)""", re.I
)


def encoding_of(data: bytes, *, is_cut: bool = False, label: str = "") -> str | None:
    """Return the codec of a text, which leaves a byte order mark as U+FEFF; None if it is no text.

    `is_cut`: the data may end within a letter. `label` is the character set that a header names.
    """
    for mark, encoding in _MARKS.items():
        if data.startswith(mark):
            return encoding
    if b"\0" in data:
        return _without_mark(data[:SAMPLE_BYTES])
    if b"\x1b$B" in data and _fits(data, "iso2022_jp_ext", is_cut):
        return "iso2022_jp_ext"
    if label in ("utf-7", "iso-2022-kr", "hz-gb-2312"):  # these look like ASCII
        return label
    if _fits(data, "utf-8", is_cut):  # other text hardly ever does, while labels are often wrong
        return "utf-8"
    if not label and (declaration := _DECLARATION.search(data[:SAMPLE_BYTES])):
        label = declaration[1].decode()
    return _codec_named(label) or _guessed(data)


def decoded(data: bytes, *, is_cut: bool = False, label: str = "") -> str | None:
    """Return the text without its byte order mark; None if it is no text."""
    encoding = encoding_of(data, is_cut=is_cut, label=label)
    if encoding is None:
        return None
    text = data.decode(encoding, "replace").removeprefix("\ufeff")
    return text.removesuffix("\ufffd") if is_cut else text


def charset_of(beginning: bytes, *, is_cut: bool) -> str:
    """Return the name by which browsers know a text's encoding; UTF-8 if they do not know it."""
    codec = encoding_of(beginning, is_cut=is_cut) or "utf-8"
    known = webencodings.lookup(_LABELS.get(codec, codec))
    return str(known.name) if known else "utf-8"


def _fits(data: bytes, encoding: str, is_cut: bool) -> bool:
    try:
        codecs.getincrementaldecoder(encoding)().decode(data, final=not is_cut)
    except UnicodeError:
        return False
    return True


def _without_mark(sample: bytes) -> str | None:
    """In UTF-16, spaces and Latin letters have their zeros at places of one parity."""
    even_zeros = sample[::2].count(0)
    odd_zeros = sample[1::2].count(0)
    encoding = "utf-16-le" if odd_zeros > even_zeros else "utf-16-be"
    fewer, more = sorted((even_zeros, odd_zeros))
    if more > len(sample) * 0.4 and not fewer:
        return encoding
    if more > 4 * fewer and _fits(sample, encoding, is_cut=len(sample) == SAMPLE_BYTES):
        text = sample.decode(encoding, "ignore")
        if (" " in text or "\n" in text) and all(word.isprintable() for word in text.split()):
            return encoding
    return None


def _codec_named(label: str) -> str:
    """Return "" for unknown labels, and for those that the bytes have already disproved."""
    if not label or "ascii" in label.lower():
        return ""
    with suppress(LookupError, ValueError):
        known = webencodings.lookup(label)
        name = codecs.lookup(known.codec_info.name if known else label).name
        if (known or name.startswith("cp")) and not name.startswith("utf"):
            return _SUPERSETS.get(name, name)
    return ""


def _guessed(data: bytes) -> str:
    first = _HIGH_BYTE.search(data)
    start = max(0, first.start() - _WORD_BYTES) if first else 0
    span = data[start : start + _SAMPLED_SPAN_BYTES]
    as_utf_8 = span.decode(errors="replace")
    broken = as_utf_8.count("\ufffd")
    if sum(letter > "\x7f" for letter in as_utf_8) - broken > 3 * broken:
        return "utf-8"  # with a few stray bytes
    sample = _sample(span)
    if not _NOT_WESTERN.search(_USUAL_WORDS.sub(b"", sample)):  # statistics fail on a few accents
        return _WESTERN
    import chardet  # its models take memory, and most processes never need them

    found = chardet.detect(sample, include_encodings=_GUESSED, compat_names=False)
    name = codecs.lookup(found["encoding"] or _WESTERN).name
    if name in _GUESSED and name != _WESTERN:
        return name
    is_turkish = len(_TURKISH.findall(sample)) > 4 * len(_NOT_TURKISH.findall(sample))
    return "cp1254" if is_turkish else _WESTERN


def _sample(data: bytes) -> bytes:
    """Return the first words that are not ASCII, with their neighbours. Repetitions mislead."""
    words = _WORD.findall(data)
    chosen = dict[bytes, None]()
    for at, word in enumerate(words):
        if not word.isascii() and word not in chosen:
            chosen |= dict.fromkeys(words[max(0, at - 2) : at + 3])
    return b" ".join(chosen)[:SAMPLE_BYTES]
