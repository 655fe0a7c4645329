"""Decodes text as people save it. Pure, and safe outside of a worker."""

from __future__ import annotations

import codecs

_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32-le",  # before UTF-16, whose mark it begins with
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "utf-8",
}
SAMPLE_BYTES = 4096


def encoding_of(data: bytes, *, is_cut: bool = False) -> str | None:
    """Return the codec of a text, which leaves a byte order mark as U+FEFF; None if it is no text.

    What is neither Unicode nor binary counts as Windows-1252. `is_cut`: the data may end within a
    letter.
    """
    for mark, encoding in _MARKS.items():
        if data.startswith(mark):
            return encoding
    if b"\0" in data:
        return _without_mark(data[:SAMPLE_BYTES])
    try:
        codecs.utf_8_decode(data, "strict", not is_cut)
    except UnicodeDecodeError:
        return "cp1252"
    return "utf-8"


def _without_mark(sample: bytes) -> str | None:
    """Latin text in UTF-16 has zeros in most places of one parity, and in none of the other."""
    even, odd, most = sample[::2].count(0), sample[1::2].count(0), len(sample) * 0.4
    if odd > most and not even:
        return "utf-16-le"
    return "utf-16-be" if even > most and not odd else None


def decoded(data: bytes, *, is_cut: bool = False) -> str | None:
    """Return the text without its byte order mark; None if it is no text."""
    encoding = encoding_of(data, is_cut=is_cut)
    return None if encoding is None else data.decode(encoding, "replace").removeprefix("\ufeff")
