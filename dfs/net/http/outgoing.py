"""Sends one blocking HTTP request, with urllib3, `forward_proxy` and `authorities`.

A request is sent once. A redirect is an answer like any other, so no secret follows it. A URL may
be a secret, so no error contains it.
"""

import errno
import logging
import re
import ssl
from collections.abc import Mapping
from urllib.parse import urlsplit

import urllib3

from dfs import __version__
from dfs.net.http import authorities
from dfs.net.http.forward_proxy import PORTS, ForwardProxy, proxy_for

logging.getLogger("urllib3").setLevel(logging.ERROR)  # below this level it logs URLs


def request(
    method: str,
    url: str,
    body: bytes | None,
    headers: Mapping[str, str],
    *,
    timeout_s: float,
    most_bytes: int,
    direct: bool = False,
) -> tuple[int, bytes]:
    """Return the status and the body's start. Raises OSError, whose `strerror` is for people."""
    proxy = None
    headers = {"User-Agent": f"dfs/{__version__}", **headers}
    try:
        parts = urlsplit(url)
        if not direct:
            port = parts.port or PORTS.get(parts.scheme, 0)
            proxy = proxy_for(parts.scheme, parts.hostname or "", port)
        with _manager(parts.scheme, proxy) as manager:
            answer = manager.urlopen(
                method,
                url,
                body=body,
                headers=headers,
                timeout=timeout_s,
                retries=False,
                redirect=False,
                preload_content=False,
            )
            with answer:
                data = answer.read(most_bytes)
    except (urllib3.exceptions.HTTPError, ValueError) as error:
        raise _explained(error, proxy) from None
    if proxy is not None and answer.status == 407:
        raise proxy.refusal(answer.status)
    return answer.status, data


def _manager(scheme: str, proxy: ForwardProxy | None) -> urllib3.PoolManager:
    context = authorities.client_context() if scheme == "https" else None
    if proxy is None:
        return urllib3.PoolManager(ssl_context=context)
    proxy_context = authorities.client_context() if proxy.scheme == "https" else None
    return urllib3.ProxyManager(
        f"{proxy.scheme}://{proxy.address}",
        proxy_headers=proxy.headers,
        proxy_ssl_context=proxy_context,
        ssl_context=context or proxy_context,
    )


def _explained(error: Exception, proxy: ForwardProxy | None) -> OSError:
    if proxy is not None:
        if refused := re.search(r"Tunnel connection failed: (\d+)", str(error)):
            return proxy.refusal(int(refused[1]))
        if isinstance(error, urllib3.exceptions.ProxyError):
            return proxy.error(problem_of(error))
    return OSError(errno.EIO, problem_of(error))


def problem_of(error: BaseException) -> str:
    """Return why sending failed, without texts of exceptions that may contain the URL."""
    match error:
        case ssl.SSLCertVerificationError():
            return authorities.refusal(error)
        case TimeoutError():
            return "no answer in time"
        case OSError() if error.strerror:
            return error.strerror
    for cause in (*error.args, error.__cause__):
        if isinstance(cause, BaseException):
            return problem_of(cause)
    return f"no answer that makes sense ({type(error).__name__})"
