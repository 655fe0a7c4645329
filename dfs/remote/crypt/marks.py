"""What is known of encrypted folders without a key: their mark, limits and messages. Pure.

The mark only prevents mistakes (E6). No device relies on it to decide what it encrypts (E1).
"""

import re

from dfs.rules.namespace.encrypted_names import MARK as MARK
from dfs.rules.namespace.encrypted_names import looks_encrypted

SCHEME = "crypt://"
MARK_VALUE = b"gocryptfs"
CONFIG_NAME = b"gocryptfs.conf"  # in the top folder
REFUSAL = "encrypted"  # the code of the REST API for a plain name
UNDECRYPTABLE = "undecryptable"  # the `detail` of a failure
NAME_MAX_BYTES = 175  # longer ones would have more than 255 bytes in the cluster (E5)
TOO_LONG = f"a name in an encrypted folder can have at most {NAME_MAX_BYTES} bytes"
FOREIGN_NAME = "its name does not decrypt: it was put there without this folder's key"
LONG_NAME = (
    f"gocryptfs has stored a name of over {NAME_MAX_BYTES} bytes here, which dfs does not read:"
    " mount the folder with gocryptfs itself, and shorten the name"
)
DOES_NOT_DECRYPT = "it does not decrypt: it is damaged, or was not written with this folder's key"
_LONG = re.compile(rb"gocryptfs\.longname\.[\w-]{43}(?:\.name)?")  # a file, or its whole name


def is_meant(path: str) -> bool:
    """Whether an argument means an encrypted folder, even if it is mistyped."""
    return path.lower().startswith("crypt:")


def belongs_in_encrypted(name: bytes) -> bool:
    """Whether dfs or gocryptfs may have stored this name in an encrypted folder."""
    return looks_encrypted(name) or name == CONFIG_NAME or _LONG.fullmatch(name) is not None


def why_unreadable(stored: bytes) -> str:
    """Return the cause to report for a name that does not decrypt."""
    return LONG_NAME if _LONG.fullmatch(stored) else FOREIGN_NAME
