"""The kind and the media type of a file. Pure."""

import mimetypes
import stat
from typing import Literal

Kind = Literal["file", "folder", "link", "special"]

_KINDS: dict[int, Kind] = {stat.S_IFREG: "file", stat.S_IFDIR: "folder", stat.S_IFLNK: "link"}
# Python's own table is the same on all machines. Browsers know these formats by older names.
_TYPES = mimetypes.MimeTypes().types_map[True] | {
    ".avi": "video/x-msvideo",
    ".m4v": "video/mp4",
    ".mka": "audio/x-matroska",
    ".mkv": "video/x-matroska",
    ".wav": "audio/x-wav",
}


def kind_of(mode: int) -> Kind:
    """Return the kind of a file with that mode."""
    return _KINDS.get(stat.S_IFMT(mode), "special")


def type_of(name: bytes) -> str:
    """Return the media type that a name stands for."""
    _, dot, ending = name.rpartition(b".")
    return _TYPES.get((dot + ending).decode(errors="replace").lower(), "application/octet-stream")


def kinds_of(mode: int, name: bytes) -> tuple[str, ...]:
    """Return the words by which a search selects it, such as file, image and png."""
    kind = kind_of(mode)
    return (kind, *type_of(name).split("/")) if kind == "file" else (kind,)
