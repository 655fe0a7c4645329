"""Converts the gateway's refusals and the network's errors to `Failure`, with an errno."""

import errno
import json
import ssl
import sys

from dfs.errors import Code, Failure, os_failure, printable
from dfs.net.http import authorities

# These mean just what the errno means.
_PLAIN = {
    "not_found": errno.ENOENT,
    "forbidden": errno.EACCES,
    "exists": errno.EEXIST,
    "folder_exists": errno.EEXIST,
    "not_empty": errno.ENOTEMPTY,
    "is_folder": errno.EISDIR,
    "not_folder": errno.ENOTDIR,
    "other_quota": errno.EXDEV,
    "no_attribute": errno.ENODATA,
}
# For these the gateway's sentence says more.
_EXPLAINED = {
    "invalid": errno.EINVAL,
    "not_file": errno.EINVAL,
    "special": errno.ENOTSUP,
    "other_share": errno.EXDEV,
    "changed": errno.ESTALE,
    "replaced": errno.ESTALE,
    "cursor": errno.ESTALE,
    "too_large": errno.EFBIG,
    "quota": errno.ENOSPC,
    "locked": errno.EBUSY,
    "encrypted": errno.EPERM,
}
BUSY = 429, 502, 503, 504
PROXY_LIMIT = "proxy_limit"  # in place of a code of the API
TOO_LARGE_FOR_PROXY = (
    "a proxy in front of the gateway refuses so large a request (HTTP status 413); "
    "its operator has to raise the limit, in nginx client_max_body_size"
)


def of_answer(status: int, body: bytes, url: str, about: str) -> Failure:
    """Return the failure for an answer that is no success. `detail` is the API's error code."""
    try:
        error = json.loads(body)
        code, text = str(error["code"]), printable(f"{error['message']} {error['help']}".strip())
    except ValueError, KeyError, TypeError:
        code, text = "", f"HTTP status {status}, which is no answer of a dfs web gateway"
    if status == 413 and not code:
        text = f"{about or url}: {TOO_LARGE_FOR_PROXY}"
        return Failure(Code.ERRNO, text, errno=errno.EFBIG, detail=PROXY_LIMIT)
    if status == 401:
        text = f"{url} does not accept the token: it is wrong, expired or revoked"
        return Failure(Code.UNAUTHENTICATED, text, detail=code)
    if status in BUSY:
        return Failure(Code.UNAVAILABLE, f"{url}: {text}", errno=errno.EAGAIN, detail=code)
    if code in _PLAIN:
        failure = os_failure(_PLAIN[code], about)
        failure.detail = code
        return failure
    number = errno.EDQUOT if code == "quota" and "quota" in text else _EXPLAINED.get(code, 0)
    return Failure(Code.ERRNO, f"{(code and about) or url}: {text}", errno=number, detail=code)


def cause_of(error: Exception) -> Exception:
    """Return the system's error, if urllib3 has wrapped one."""
    for inner in () if isinstance(error, OSError) else (*error.args, error.__cause__):
        if isinstance(inner, Exception):
            return cause_of(inner)
    return error


def of_network(error: Exception, url: str) -> Failure:
    """Return the failure for a connection that could not be made, or has ended."""
    error = cause_of(error)
    text = f"cannot reach the gateway {url}: {getattr(error, 'strerror', None) or error}"
    if getattr(error, "reason", "") in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        text = f"cannot reach the gateway {url}: it does not speak TLS; try http://"
    if isinstance(error, ssl.SSLCertVerificationError) and hasattr(error, "verify_code"):
        why = authorities.refusal(error)
        if why.endswith(authorities.VARIABLE) or sys.platform != "linux":  # whose codes differ
            why += "; `dfs drive login --ca FILE` stores a private authority"
        text = f"cannot reach the gateway {url}: {why}"
    if isinstance(error, TimeoutError):
        return Failure(Code.TIMEOUT, text)
    number = error.errno if isinstance(error, ConnectionError) else None
    return Failure(Code.CONNECTION_LOST, text, errno=number or errno.EHOSTUNREACH)
