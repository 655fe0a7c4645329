"""The errors of the web gateway: a status, a code that stays, a cause and a remedy."""

import errno
import logging

from dfs.daemon.memory_budget import OverloadedError
from dfs.errors import ONLY_S3, Code, Failure, Refusal
from dfs.files.encrypted import EncryptedError
from dfs.gateway.common.mirror import MirrorError
from dfs.gateway.common.rates import RateLimitError
from dfs.gateway.workers.pool import MissingLibraryError
from dfs.net.http.server import OVERLOADED

log = logging.getLogger(__name__)

RETRY = {"Retry-After": "2"}

_NOT_FOUND = 404, "not_found", "There is no such file.", "It may be moved, removed or not yours."
_FORBIDDEN = 403, "forbidden", "You may not do that here.", "Ask the owner for the permission."
_OF_ERRNO = {
    errno.ENOENT: _NOT_FOUND,
    errno.EACCES: _FORBIDDEN,
    errno.EPERM: _FORBIDDEN,
    errno.EROFS: (403, "forbidden", "That is read-only.", "Snapshots and mirrors cannot change."),
    errno.EEXIST: (409, "exists", "That name exists already.", "Choose another one."),
    errno.ENOTEMPTY: (409, "exists", "A folder with files has that name.", "Choose another one."),
    errno.EISDIR: (409, "is_folder", "That is a folder.", "Name a file."),
    errno.ENOTDIR: (409, "not_folder", "That is no folder.", "Name a folder."),
    errno.EXDEV: (409, "other_quota", "These folders differ in quota or key.", "Use a job."),
    errno.ESTALE: (412, "changed", "The file has changed meanwhile.", "Look at it again."),
    errno.EINVAL: (400, "invalid", "That name or place is not possible.", "Choose another one."),
    errno.ENAMETOOLONG: (400, "invalid", "The name is too long.", "Use 255 bytes at most."),
    errno.EFBIG: (413, "too_large", "No file can be that long.", "Make it shorter."),
    errno.E2BIG: (413, "too_large", "The folder has too many files.", "Take a part of it."),
    errno.EOPNOTSUPP: (409, "special", "That is no ordinary file.", "Use the command line."),
    errno.EDQUOT: (
        507,
        "quota",
        "The folder's quota is used up.",
        "Remove files, or ask for more.",
    ),
    errno.ENOSPC: (507, "quota", "There is no space left.", "Remove files, or ask for more."),
}
_OF_HTTP = {"RequestHeaderSectionTooLarge": 431, "RequestTimeout": 408}


class WebError(Refusal):
    """A refused request. `headers` are added to the answer, and `file_id` to its body."""

    def __init__(
        self,
        status: int,
        code: str,
        message: str,
        help: str = "",
        *,
        headers: dict[str, str] | None = None,
        file_id: str | None = None,
    ) -> None:
        super().__init__(code, message)
        self.status, self.help, self.headers, self.file_id = status, help, headers or {}, file_id


def invalid(message: str, help: str = "See /api/v1/openapi.json.") -> WebError:
    """Return the error for a request that is wrong in itself."""
    return WebError(400, "invalid", message, help)


def not_found() -> WebError:
    """Return the error for what does not exist, or not for this principal."""
    return WebError(*_NOT_FOUND)


def of_failure(failure: Failure) -> WebError:
    """Return the error for a failure of the cluster. It names no path and no server."""
    if isinstance(failure, OverloadedError):
        return _overloaded()
    if isinstance(failure, RateLimitError):
        help = "Try again in a moment, with fewer requests at a time."
        return WebError(429, "slow_down", f"{failure.message}.", help, headers=failure.headers)
    if isinstance(failure, MirrorError):
        return WebError(
            503, "unavailable", f"{failure.message}.", "Use the other site.", headers=RETRY
        )
    if isinstance(failure, MissingLibraryError):
        return WebError(415, "no_preview", "The server lacks a library.", "Its log names it.")
    if isinstance(failure, EncryptedError):
        return WebError(409, "special", "S3 has encrypted this file.", "Download it through S3.")
    if failure.detail == ONLY_S3:
        return WebError(403, "forbidden", "Only S3 can do that in this bucket.", "Use S3.")
    is_errno = failure.code is Code.ERRNO or failure.errno == errno.ENOSPC  # also from a disk
    if is_errno and failure.errno in _OF_ERRNO:
        return WebError(*_OF_ERRNO[failure.errno])
    if failure.retryable or failure.code is Code.NO_SESSION or failure.errno == errno.EBUSY:
        text = "The cluster does not answer just now."
        return WebError(503, "unavailable", text, "Try again in a moment.", headers=RETRY)
    return internal()


def logged(failure: Failure, during: str) -> WebError:
    """Like `of_failure`, for one that ends no request. An error that cites the log is in it."""
    error = of_failure(failure)
    if is_for_the_log(failure):
        level = logging.WARNING if error.code == "internal" else logging.INFO
        log.log(level, "%s: %s", during, failure.message)
    return error


def is_for_the_log(failure: Failure) -> bool:
    """Whether the operator needs to know more than the error of `of_failure` says."""
    if isinstance(failure, MirrorError | RateLimitError):
        return False
    return failure.code is not Code.ERRNO or failure.errno not in _OF_ERRNO


def of_refusal(refusal: Refusal) -> WebError:
    """Return the error for a request that cannot be read."""
    if isinstance(refusal, WebError):
        return refusal
    if refusal.code == OVERLOADED:
        return _overloaded()
    return WebError(_OF_HTTP.get(refusal.code, 400), "invalid", refusal.message, "Send it again.")


def _overloaded() -> WebError:
    text = "The server has no memory left for this request."
    return WebError(429, "too_many", text, "Try again in a moment, or ask for less.", headers=RETRY)


def internal() -> WebError:
    """Return the error for what only the log explains."""
    return WebError(500, "internal", "The server could not do it.", "Its log says why.")
