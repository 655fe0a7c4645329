"""Reads the rules of `.dfsignore`, as editors and shells write them. Pure.

A rule that silently matches nothing uploads what it should keep here. So a file whose encoding is
in doubt is refused, and paths may be written as in a shell of any system.
"""

import re

from dfs.config import text_file

_COMMENT = re.compile(rb"^(?:\xef\xbb\xbf)?#[^\r\n]*", re.MULTILINE)
# A line of single bytes that `echo` has appended to UTF-16. It would be read as Chinese.
_NARROW_LINE = re.compile(rb"[ -~]{3}\r?\n(?!\0)|[ -~]{5}\Z")
_WINDOWS_SEPARATOR = re.compile(r"(?<!\\)\\(?=[\w.]|\*[.*]|$)")


def rules_in(data: bytes) -> list[str]:
    """Return the lines that are rules, in git's syntax. Raises ValueError."""
    is_wide = text_file.is_wide(data)
    text = text_file.decode(data if is_wide else _COMMENT.sub(b"", data))
    if "\0" in text or (is_wide and _NARROW_LINE.search(data)):
        raise ValueError("its lines have different encodings: write it again as UTF-8")
    lines = (line for line in text.split("\n") if line.strip() and not line.startswith("#"))
    return [rule for line in lines for rule in _meanings(line)]


def _meanings(line: str) -> list[str]:
    as_path = re.sub(r"^(!?)\./", r"\1/", _WINDOWS_SEPARATOR.sub("/", line))
    return [as_path] if as_path == line or line.endswith("\\") else [line, as_path]


def depends_on_folder(rule: str) -> bool:
    """Whether a rename of a folder can take a name out of the rule's reach."""
    return "/" in rule.rstrip("/ ").removeprefix("**/")


def is_one_path(rule: str) -> bool:
    return depends_on_folder(rule) and not re.search(r"[*?\[]", rule)
