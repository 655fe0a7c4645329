"""The errors that this system reports: between functions, over RPC and to the user.

An error has a code for programs, an errno for applications that use the mount, and a sentence for
people. `Failure` is the one exception class for all of them, so that a remote error and a local one
are handled by the same `except`. Programming errors are ordinary Python exceptions. They end the
task or the process in which they occur.
"""

import enum
import errno as errnos
import os


class Code(enum.IntEnum):
    """The kinds of errors, for programs.

    These are wire values: never change one, only add new ones.
    """

    ERRNO = 1  # an error of the file system, given by the errno (ENOENT, EEXIST, ...)
    NOT_LEADER = 2  # ask another master; `detail` is the leader's address or ""
    OUTCOME_UNKNOWN = 3  # the operation may have been applied: retry under the same number
    UNAVAILABLE = 4  # the peer is alive but cannot do this now: retry; `detail` may be LEADS
    CONNECTION_LOST = 5  # the connection ended before an answer came
    TIMEOUT = 6  # no answer within the deadline
    OVERLOADED = 7  # a bound (C9) was reached; retry with backoff
    BAD_MESSAGE = 8  # the peer sent something that this side does not accept
    UNAUTHENTICATED = 9  # the peer could not prove the cluster key
    NO_SESSION = 10  # the session is unknown or has ended
    STALE_VERSION = 11  # the replica has another version or generation: get the chunk map again
    NO_REPLICA = 12  # this server has no replica of the chunk
    CORRUPT = 13  # a checksum did not match
    CHAIN_BROKEN = 14  # a later server of the write chain failed; `detail` is its address
    DISK = 15  # the disk of a replica refused; the errno says why (EIO, ENOSPC, EROFS)
    CONFIG = 16  # a configuration file or argument is wrong
    TOO_LARGE = 17  # the answer does not fit into one message: request less


LEADS = "leads"  # as `detail`: the peer is the leader, so do not ask other masters
LANDING = "landing"  # as `detail`: a mirror applies a round, which may take minutes but ends
REPORT_AGAIN = "report again"  # as `detail`: a new leader takes the next report of leases
THROTTLED = "throttled"  # as `detail`: a rate limit has refused it, so repeat it
QUEUED = "queued"  # as `detail`: the request keeps its place in a queue, so repeat it at once
FREEING = "freeing"  # as `detail`: there is no space, but history is being evicted
FREEING_S = 25.0  # for so long a writer waits for that (J18)
OTHER_SHARD = "other shard"  # as `detail`: the peer belongs to another shard or region
IS_JUNCTION = "junction"  # as `detail`: the name leads to a volume of another shard
NO_SNAPSHOT = "no snapshot"  # as `detail`: the volume's shard does not have that snapshot of it
SAVED_ASIDE = "saved aside"  # as `detail`: a replay has left out a change (J14)
INSUFFICIENT = "insufficient"  # as `detail`: the role of the credential does not allow it
ONLY_S3 = "only S3"  # as `detail`: the file or its bucket takes that only through S3
KEY_MISSING = "key missing"  # as `detail`: the data is sound, but servers lack its key's file
KEY_WITHHELD = "key withheld"  # as `detail`: the data is sound, but its key cannot be unwrapped

RETRYABLE = frozenset(
    {
        Code.NOT_LEADER,
        Code.OUTCOME_UNKNOWN,
        Code.UNAVAILABLE,
        Code.CONNECTION_LOST,
        Code.TIMEOUT,
        Code.OVERLOADED,
    }
)

_DEFAULT_ERRNO = {
    Code.TIMEOUT: errnos.ETIMEDOUT,
    Code.BAD_MESSAGE: errnos.EPROTO,
    Code.UNAUTHENTICATED: errnos.EACCES,
    Code.NO_SESSION: errnos.ESTALE,
    Code.CONFIG: errnos.EINVAL,
}


class Failure(Exception):
    """Any error that this system reports.

    `code` is for programs. `errno` is for applications, and is EIO by default. `message` is one
    sentence that names the path, chunk or node. `detail` is additional data for programs; its
    meaning depends on the code.
    """

    def __init__(self, code: Code, message: str, *, errno: int = 0, detail: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.errno = errno or _DEFAULT_ERRNO.get(code, errnos.EIO)
        self.detail = detail

    @property
    def retryable(self) -> bool:
        """Whether the same request may succeed later without any other action."""
        return self.code in RETRYABLE

    def __repr__(self) -> str:
        return f"Failure({self.code.name}, {self.errno}, {self.message!r}, {self.detail!r})"


class ChangedError(Failure):
    """The file was written to while it was read. `path` is for the message."""

    def __init__(self, path: str = "the file") -> None:
        text = f"{path} was written to while it was read: try again"
        super().__init__(Code.ERRNO, text, errno=errnos.ESTALE)


class ignoring:
    """Like `contextlib.suppress`, for some failures: by `Code`, or by the file system's errno."""

    def __init__(self, *kinds: Code | int) -> None:
        self._kinds = kinds

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: object, _trace: object) -> bool:
        return isinstance(error, Failure) and any(
            error.code is kind
            if isinstance(kind, Code)
            else error.code is Code.ERRNO and error.errno == kind
            for kind in self._kinds
        )


def os_failure(errno: int, about: str = "") -> Failure:
    """Return an error of the file system: `os_failure(ENOENT, "name b'x' in inode 7")`."""
    text = os.strerror(errno)
    return Failure(Code.ERRNO, f"{about}: {text}" if about else text, errno=errno)


def first_failure(group: BaseExceptionGroup[Failure]) -> Failure:
    """Return the first of the failures that concurrent tasks have raised together."""
    inner = group.exceptions[0]
    return first_failure(inner) if isinstance(inner, BaseExceptionGroup) else inner


def text_of(name: bytes) -> str:
    """Like `os.fsdecode`, which on Windows refuses a name that is not UTF-8."""
    try:
        return os.fsdecode(name)
    except UnicodeDecodeError:
        return name.decode(errors="surrogateescape")


def no_space(postponed: Failure) -> Failure:
    """Return ENOSPC for a request that has waited in vain for space to be freed."""
    return Failure(Code.DISK, f"{postponed.message}, but not in time", errno=errnos.ENOSPC)


def quoted(path: bytes) -> str:
    """Return a path for use in an error message."""
    return printable(text_of(path))


def printable(text: str) -> str:
    """Escape all characters that a terminal would not simply show."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else _escaped(c) for c in text)


def _escaped(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in os.fsencode(character))


class Refusal(Exception):
    """An HTTP request that is not served. `code` is for programs, `message` for people."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code, self.message = code, message


def unknown_format(what: str, found: str) -> Failure:
    """Return the error for a file or directory whose format this release does not know.

    Such data is not damaged, and is left as it is. `found` says what is unknown about it.
    """
    text = f"{what} was written by another version of dfs: {found}. Nothing was changed"
    remedy = "Start the version that wrote it; docs/operate/upgrading.md says how to migrate"
    return Failure(Code.CONFIG, f"{text}. {remedy}")
