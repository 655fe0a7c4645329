"""Reads and writes passphrases and keys. None is ever an argument, which other users could see."""

import os
import sys
from base64 import b32encode
from contextlib import suppress

import click

from dfs.config import text_file
from dfs.errors import Code, Failure

RANDOM_BYTES = 20
LETTERS_MIN = 12  # operators can try passphrases without any limit
PASSPHRASE_MAX_BYTES = 2048  # as in gocryptfs


def random_passphrase() -> str:
    letters = b32encode(os.urandom(RANDOM_BYTES)).decode().lower()
    return "-".join(letters[at : at + 4] for at in range(0, len(letters), 4))


def read(path: str) -> str:
    """Return the first line of a file; of standard input for `-`."""
    if path == "-":
        return text_file.read_secret(sys.stdin.buffer)
    return text_file.secret_in(text_file.read(path), path)


def read_key(path: str) -> str:
    """Like `read`. gocryptfs prints a master key on two lines, and ends the first with a dash."""
    if path == "-":
        first = read(path)
        return first + read(path) if first.rstrip().endswith("-") else first
    data = text_file.read(path)
    first = text_file.secret_in(data, path)
    if not first.rstrip().endswith("-"):
        return first
    return "".join(text_file.decode(data).split()[:2])


def passphrase(path: str | None, *, is_new: bool) -> bytes:
    """Read it from a file, or ask on the terminal."""
    if path is not None:
        text = read(path)
    elif sys.stdin.isatty():
        text = click.prompt("Passphrase", hide_input=True, confirmation_prompt=is_new, err=True)
    else:
        options = "--output FILE or " * is_new + "--passphrase-file FILE"
        raise click.UsageError(f"There is no terminal to ask for a passphrase: give {options}.")
    found = text.encode(errors="surrogateescape")
    if is_new and (len(text) < LETTERS_MIN or len(found) > PASSPHRASE_MAX_BYTES):
        limits = f"{LETTERS_MIN} characters to {PASSPHRASE_MAX_BYTES} bytes"
        raise Failure(Code.CONFIG, f"a passphrase needs {limits}; --output makes a good one")
    return found


def write(path: str, secret: str) -> None:
    """Make a durable file that only its owner may read. Nothing is replaced."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise Failure(
            Code.CONFIG, f"{path} exists, and may hold a secret: name a new file"
        ) from None
    with open(descriptor, "wb") as file:
        file.write(f"{secret}\n".encode())
        file.flush()
        os.fsync(descriptor)
    with suppress(OSError):  # Windows opens no directory
        directory = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
