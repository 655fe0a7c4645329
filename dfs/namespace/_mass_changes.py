"""Tells the changes of a program that destroys documents from ordinary work. Pure.

The number of changes says little: `git checkout`, builds and databases make thousands. So only two
kinds count, which such programs do not make. The leader and the sync client share these rules.
"""

from __future__ import annotations

from posixpath import splitext

from dfs.namespace._program_names import role_of, transient_ending

SUSPICIOUS_FILES = 50  # of one client within `WINDOW_S`, that make a mass change
WINDOW_S = 600
HEAD_BYTES = 64
# Random bytes have about 57 different values in a head, base64 has 40, and file headers fewer.
_RANDOM_VALUES_MIN = 50

# Compression, checksums and signatures add these to a name.
_HARMLESS_ENDINGS = (b".gz", b".bz2", b".xz", b".zst", b".lz4", b".br", b".old", b".done")
_DOCUMENT_ENDINGS = (
    *(b".txt", b".md", b".csv", b".json", b".xml", b".html", b".tex", b".rtf", b".eml", b".svg"),
    *(b".doc", b".docx", b".xls", b".xlsx", b".ppt", b".pptx", b".odt", b".ods", b".odp", b".pdf"),
    *(b".jpg", b".jpeg", b".png", b".tif", b".tiff", b".heic", b".psd", b".dwg", b".zip"),
    *(b".mp4", b".mov", b".wav", b".py", b".js", b".c", b".h", b".java", b".sql"),
)


def has_added_ending(old: bytes, new: bytes) -> bool:
    """Whether a name was extended as in `offer.docx.locked`, and not by a known tool."""
    ending = new.removeprefix(old)
    if not new.startswith(old + b".") or ending in _HARMLESS_ENDINGS or ending[1:].isdigit():
        return False
    is_usual = role_of(new) is not None or bool(transient_ending(new)) or is_document(new)
    return not is_usual


def is_document(name: bytes) -> bool:
    """Whether files of that name never begin with random bytes or zeros."""
    return splitext(name)[1].lower() in _DOCUMENT_ENDINGS


def is_scrambled(name: bytes, head: bytes) -> bool:
    """Whether a document that begins with these `HEAD_BYTES` was encrypted or wiped."""
    if len(head) < HEAD_BYTES or not is_document(name):
        return False
    values = len(set(head[:HEAD_BYTES]))
    return values >= _RANDOM_VALUES_MIN or not any(head)
