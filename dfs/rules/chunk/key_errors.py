"""How a failure says that a chunkserver lacks the key of a storage class. That is no damage.

For packs, and in a reader's final error, the `detail` says it. For replicas the errno does, since
their `detail` names the server.
"""

import errno

from dfs.errors import KEY_MISSING, KEY_WITHHELD, Code, Failure

_DETAILS: dict[int | None, str] = {errno.ENOKEY: KEY_MISSING, errno.EKEYEXPIRED: KEY_WITHHELD}


def key_problem(failure: BaseException | None) -> str:
    """Return `KEY_MISSING` or `KEY_WITHHELD`; "" for any other failure."""
    if not isinstance(failure, Failure):
        return ""
    return (
        failure.detail if failure.detail in _DETAILS.values() else _DETAILS.get(failure.errno, "")
    )


def of_replica(failure: Failure) -> Failure:
    """Return the failure to find a key as a replica reports it."""
    reason = errno.EKEYEXPIRED if failure.detail == KEY_WITHHELD else errno.ENOKEY
    return Failure(Code.DISK, failure.message, errno=reason)
