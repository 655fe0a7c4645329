"""Sends HTTP POST requests to webhooks, for `dfs watch` and for S3 notifications.

A webhook's URL may be a secret, so no error text contains it. Python's library takes proxies from
the environment and checks certificates. A redirect is an error: following it would lose the body.
"""

from __future__ import annotations

import http.client
import ssl
import urllib.error
import urllib.request


class WebhookSender:
    """Sends with the proxy settings that the environment had when it was made."""

    def __init__(self) -> None:
        self._opener = urllib.request.build_opener(NoRedirects)

    def post(self, url: str, body: bytes, headers: dict[str, str], timeout_s: float) -> str:
        """Send a body. Blocks. Returns why that failed; "" if the receiver has confirmed it."""
        try:
            request = urllib.request.Request(url, body, headers, method="POST")
            with self._opener.open(request, timeout=timeout_s):
                return ""
        except urllib.error.HTTPError as error:
            error.close()
            return f"answers {error.code} {http.client.responses.get(error.code, '')}".rstrip()
        except (OSError, http.client.HTTPException, ValueError) as error:
            return problem_of(error)


class NoRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_: object) -> None:
        return None


def problem_of(error: Exception) -> str:
    """Return why sending failed, without texts of exceptions that may contain the URL."""
    reason = error.reason if isinstance(error, urllib.error.URLError) else error
    match reason:
        case ssl.SSLCertVerificationError():
            return f"its certificate is not accepted: {reason.verify_message}"
        case TimeoutError():
            return "no answer in time"
        case OSError() if reason.strerror:
            return reason.strerror
    return f"no answer that makes sense ({type(reason).__name__})"
