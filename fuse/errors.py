"""Turns errors into an errno for the kernel. This happens nowhere else.

Owns the table from `dfs.errors.Code` to an errno, and `handler`, which wraps every operation that
the kernel may call. pyfuse3 ends the whole mount if a handler raises anything but `FUSEError`. So a
bug is logged with its traceback and answered as EIO, and the mount lives on.
"""

import errno
import functools
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NoReturn

import pyfuse3

from dfs.errors import Code, Failure
from dfs.layout import NAME_MAX_BYTES

log = logging.getLogger(__name__)

# None: the failure's own errno, which the master or a disk has chosen for the application. Failures
# that only this system has (no leader in time, no replica left) become an input/output error:
# applications do not expect codes such as ETIMEDOUT of a file system.
ERRNO_OF_CODE: dict[Code, int | None] = {
    Code.ERRNO: None,
    Code.NOT_LEADER: errno.EIO,
    Code.OUTCOME_UNKNOWN: errno.EIO,
    Code.UNAVAILABLE: errno.EIO,
    Code.CONNECTION_LOST: errno.EIO,
    Code.TIMEOUT: errno.EIO,
    Code.OVERLOADED: errno.EIO,
    Code.BAD_MESSAGE: errno.EIO,
    Code.UNAUTHENTICATED: errno.EACCES,
    Code.NO_SESSION: None,  # ESTALE of what was open, EIO of what was written and is lost
    Code.STALE_VERSION: errno.EIO,
    Code.NO_REPLICA: errno.EIO,
    Code.CORRUPT: errno.EIO,
    Code.CHAIN_BROKEN: errno.EIO,
    Code.DISK: None,
    Code.CONFIG: errno.EINVAL,
    Code.TOO_LARGE: errno.EIO,
}


def errno_of(error: Failure | OSError) -> int:
    """The errno that an application sees for this error."""
    if isinstance(error, OSError):
        return error.errno or errno.EIO
    chosen = ERRNO_OF_CODE.get(error.code, errno.EIO)
    return error.errno if chosen is None else chosen


def refusal(number: int) -> pyfuse3.FUSEError:
    """The exception that answers the kernel with this errno."""
    return pyfuse3.FUSEError(number)


def handler[**P, T](
    function: Callable[P, Awaitable[T]],
) -> Callable[P, Coroutine[Any, Any, T]]:
    """Wrap an operation so that it raises nothing but `FUSEError` and cancellation."""
    name = function.__name__

    @functools.wraps(function)
    async def guarded(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return await function(*args, **kwargs)
        except pyfuse3.FUSEError:
            raise
        except Failure as failure:
            # An errno is an ordinary answer. Other failures are logged, since an operator may look
            # for them.
            if failure.code is not Code.ERRNO:
                log.warning("%s failed: %s (%s)", name, failure.message, failure.code.name)
            raise pyfuse3.FUSEError(errno_of(failure)) from None
        except OSError as error:
            log.warning("%s failed: %s", name, error)
            raise pyfuse3.FUSEError(errno_of(error)) from None
        except Exception:
            log.exception("%s: an error in this program, answered as EIO", name)
            raise pyfuse3.FUSEError(errno.EIO) from None

    return guarded


def must_fit(name: bytes) -> None:
    if len(name) > NAME_MAX_BYTES:
        raise refusal(errno.ENAMETOOLONG)


def raise_stale(failure: Failure) -> NoReturn:
    """Raise the failure of a request that named an inode by its number."""
    if failure.code is Code.ERRNO and failure.errno == errno.ENOENT:
        raise refusal(errno.ESTALE) from None
    raise failure
