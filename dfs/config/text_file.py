"""Reads the small text files of settings and secrets, as editors and shells save them.

It accepts UTF-8, UTF-16 and UTF-32, with or without a byte order mark, and the line ends of all
systems. Other encodings are refused: a guess could turn a password or a path into another one.
No error shows the contents.
"""

import json
import os
import re
from typing import IO

from dfs.errors import Code, Failure

FILE_MAX_BYTES = 16 << 20
SECRET_MAX_BYTES = 64 << 10


def absolute_path(path: str, base: str = "") -> str:
    """Expand `~`, and resolve a relative path against `base` or the working directory."""
    expanded = os.path.expanduser(path)
    if os.path.isabs(expanded):
        return expanded
    return os.path.join(base or os.getcwd(), expanded)


def read(path: str, about: str = "") -> bytes:
    """Return a file's bytes. Raises Failure(CONFIG), whose text begins with `about`."""
    name = f"{about} {path}".lstrip()
    try:
        with open(os.path.expanduser(path), "rb") as file:
            data = file.read(FILE_MAX_BYTES + 1)
    except OSError as error:
        raise Failure(Code.CONFIG, f"{name}: {error.strerror}", errno=error.errno or 0) from None
    if len(data) > FILE_MAX_BYTES:
        raise Failure(Code.CONFIG, f"{name}: it is too large for a file of settings")
    return data


def decode(data: bytes) -> str:
    """Return the text with plain line feeds. Raises ValueError with one line for the user."""
    try:
        text = data.decode(encoding_of(data))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        problem = f"line {line} has a character that is not valid {error.encoding.upper()}"
        raise ValueError(f"{problem}: save the file as UTF-8") from None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    text = text.replace("\n\ufeff", "\n")  # files that were joined have a mark each
    return text.lstrip("\ufeff").rstrip("\0\x1a")


def encoding_of(data: bytes) -> str:
    """Return the codec of a Unicode text. It is "utf-8" only if there is no byte order mark."""
    return json.detect_encoding(data)


def is_wide(data: bytes) -> bool:
    """Whether a text is UTF-16 or UTF-32."""
    return not encoding_of(data).startswith("utf-8")


def pem_blocks(data: bytes, kind: str = "[A-Z0-9 ]+") -> str:
    """Return the certificates or keys of a file as plain PEM, without the text around them."""
    text = data.replace(b"\0", b"").decode("latin-1")  # PEM is ASCII, in whatever encoding
    blocks = re.findall(rf"-----BEGIN {kind}-----.*?-----END {kind}-----", text, re.DOTALL)
    return "".join(f"{line.strip()}\n" for block in blocks for line in block.splitlines())


def secret_in(data: bytes, about: str) -> str:
    """Return the first line that is not empty, with its spaces. Raises Failure(CONFIG)."""
    try:
        return decode(data).lstrip("\n").partition("\n")[0]
    except ValueError as error:
        raise Failure(Code.CONFIG, f"{about}: {error}") from None


def cleaned(value: str) -> str:
    """Return a token, URL or path without what `$(cat FILE)` or a file of variables adds to it."""
    value = value.removeprefix("\ufeff").strip()
    is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"
    return value[1:-1] if is_quoted else value


def read_secret(stream: IO[bytes], about: str = "standard input") -> str:
    """Read a password or token from one line of a pipe. Raises Failure(CONFIG)."""
    data = stream.readline(SECRET_MAX_BYTES)
    if is_wide(data):  # there, the byte of a line feed is only a part of a letter
        data += stream.read(SECRET_MAX_BYTES)
    return secret_in(data, about)
