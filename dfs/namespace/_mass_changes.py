"""Tells the changes of a program that destroys documents from ordinary work. Pure.

The number of changes says little: `git checkout`, builds and databases make thousands. So only two
kinds count, which such programs do not make. The leader and the sync client share these rules.
"""

from __future__ import annotations

import re

from dfs.namespace._program_names import role_of, transient_ending

SUSPICIOUS_FILES = 50  # of one client within `WINDOW_S`, that make a mass change
WINDOW_S = 600
HEAD_BYTES = 64
# Random bytes have about 57 different values in a head, base64 has 40, and file headers fewer.
_RANDOM_VALUES_MIN = 50

# Text in UTF-16 may have as many. The last is the header of dfs's own encrypted files.
_KNOWN_HEADERS = (b"\xff\xfe", b"\xfe\xff", b"\0\2")

# Compression, checksums, builds, converters and queues add these to a name.
_HARMLESS_ENDINGS = (
    *(b".gz", b".bz2", b".xz", b".zst", b".lz4", b".br", b".md5", b".sha256", b".sig", b".crc"),
    *(b".o", b".obj", b".d", b".map", b".in", b".j2", b".ts", b".xmp", b".webp", b".avif"),
    *(b".old", b".done", b".processed", b".completed", b".deleted", b".disabled", b".log"),
)
_NUMBER_OR_TIME = re.compile(rb"[0-9._:TZ-]+")  # as log rotation adds
_DOCUMENT_ENDINGS = (
    *(b".txt", b".md", b".csv", b".json", b".xml", b".html", b".tex", b".rtf", b".eml", b".svg"),
    *(b".doc", b".docx", b".xls", b".xlsx", b".ppt", b".pptx", b".odt", b".ods", b".odp", b".pdf"),
    *(b".jpg", b".jpeg", b".png", b".tif", b".tiff", b".heic", b".psd", b".dwg", b".zip"),
    *(b".mp4", b".mov", b".wav", b".py", b".js", b".c", b".h", b".java", b".sql"),
)


def has_added_ending(old: bytes, new: bytes) -> bool:
    """Whether a name was extended as in `offer.docx.locked`, and not by a known tool."""
    if not new.startswith(old + b"."):
        return False
    if new.lower().endswith(_HARMLESS_ENDINGS) or _NUMBER_OR_TIME.fullmatch(new, len(old)):
        return False
    is_usual = role_of(new) is not None or bool(transient_ending(new)) or is_document(new)
    return not is_usual


def original_of(name: bytes) -> bytes:
    """Return the document to whose name this one adds an ending, or b""."""
    end = name.find(b".", 1)
    while end > 0 and (end := name.find(b".", end + 1)) > 0:
        if is_document(name[:end]):
            return name[:end] if has_added_ending(name[:end], name) else b""
    return b""


def is_document(name: bytes) -> bool:
    """Whether files of that name never begin with random bytes or zeros."""
    return name[1:].lower().endswith(_DOCUMENT_ENDINGS)


def is_scrambled(name: bytes, head: bytes) -> bool:
    """Whether a document that begins with these `HEAD_BYTES` was encrypted or wiped."""
    return is_document(name) and is_noise(head)


def is_noise(data: bytes) -> bool:
    """Whether the first `HEAD_BYTES` are random, or all zero."""
    head = bytes(data[:HEAD_BYTES])
    if len(head) < HEAD_BYTES or head.startswith(_KNOWN_HEADERS):
        return False
    return not any(head) if head.isascii() else len(set(head)) >= _RANDOM_VALUES_MIN
