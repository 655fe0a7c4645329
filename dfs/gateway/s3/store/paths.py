"""Keys as paths: the names of the directories that lead to an object, and its own name.

Not every key of S3 can be a path. Names that are empty, . or .. are refused, and so are those
reserved for gateways.
"""

import re

from dfs.gateway.s3.errors import S3Error
from dfs.layout import NAME_MAX_BYTES
from dfs.rules.namespace.paths import HIDDEN

KEY_MAX_BYTES = 1024
# A \0, or a name that is empty, . or .. between two slashes. A final / belongs to a directory's
# key.
_IMPOSSIBLE = re.compile(rb"\0|\A/|//|\A\Z|(?:\A|/)\.\.?(?:/|\Z)")


def split(key: str) -> tuple[list[bytes], bool]:
    """The names in a key, and whether it is the key of a directory. Raises S3Error."""
    raw = key.encode("utf-8", "surrogateescape")
    if len(raw) > KEY_MAX_BYTES:
        raise S3Error("KeyTooLongError", f"a key has {KEY_MAX_BYTES} bytes at most")
    names = raw.removesuffix(b"/").split(b"/")
    if _IMPOSSIBLE.search(raw):
        text = "keys are paths of files here: no part between two / may be empty, . or .."
        raise S3Error("InvalidArgument", text)
    if HIDDEN in raw and any(name.startswith(HIDDEN) for name in names):
        raise S3Error("InvalidArgument", f"names that begin with {HIDDEN.decode()} are taken")
    return names, raw.endswith(b"/")


def can_be(key: str) -> bool:
    """Whether an object can have that key. Programs ask for other keys, too."""
    try:
        names, _ = split(key)
    except S3Error:
        return False
    return all(len(name) <= NAME_MAX_BYTES for name in names)
