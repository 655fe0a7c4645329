"""Decodes text as people save it, for search, the viewer, the editor and Markdown.

chardet finds the encoding. It parses no structure, and is safe outside of a worker.
"""

import webencodings

# The encodings that are still in use. With more of them, more short texts are guessed wrong.
_CANDIDATES = (
    *("ascii", "utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"),
    *(f"cp{number}" for number in (850, 866, 874, 932, 949, *range(1250, 1258))),
    *("gb18030", "big5hkscs", "euc_jis_2004", "iso2022_jp_2", "iso2022_jp_ext"),
    *("koi8-r", "koi8-u", "iso8859-2", "iso8859-5", "iso8859-7", "mac-roman"),
)
# The codecs whose Python names browsers do not know.
_LABELS = {
    "utf-16-le": "utf-16le",
    "utf-16-be": "utf-16be",
    "cp874": "windows-874",
    "cp932": "shift_jis",
    "cp949": "euc-kr",
    "big5hkscs": "big5",
    "euc_jis_2004": "euc-jp",
    "iso2022_jp_2": "iso-2022-jp",
    "iso2022_jp_ext": "iso-2022-jp",
    "mac-roman": "macintosh",
}


def encoding_of(data: bytes) -> str | None:
    """Return a text's codec, which leaves a byte order mark as U+FEFF; None if it is no text."""
    import chardet  # only here, since most processes never need it

    found = chardet.detect(
        data, max_bytes=len(data) + 1, include_encodings=_CANDIDATES, compat_names=False
    )["encoding"]
    if found in ("utf-16", "utf-32"):  # these would save a file in this machine's byte order
        return f"{found}-le" if data[0] == 0xFF else f"{found}-be"
    return "utf-8" if found in ("ascii", "utf-8-sig") else found


def decoded(data: bytes, *, is_cut: bool = False) -> str | None:
    """Return the text without its byte order mark; None if it is no text.

    `is_cut`: the data may end within a letter.
    """
    encoding = encoding_of(data)
    if encoding is None:
        return None
    text = data.decode(encoding, "replace").removeprefix("\ufeff")
    return text.removesuffix("\ufffd") if is_cut else text


def charset_of(beginning: bytes) -> str:
    """Return the name by which browsers know a text's encoding; UTF-8 if they do not know it."""
    codec = encoding_of(beginning) or "utf-8"
    known = webencodings.lookup(_LABELS.get(codec, codec))
    return str(known.name) if known else "utf-8"
