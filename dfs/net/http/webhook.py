"""Sends HTTP POST requests to webhooks, for `dfs watch` and for S3 notifications.

A webhook's URL may be a secret, so no error text contains it. A redirect is an error: following it
would lose the body.
"""

from http.client import responses

from dfs.net.http import outgoing


class WebhookSender:
    """Sends through the proxy that the environment names."""

    def post(self, url: str, body: bytes, headers: dict[str, str], timeout_s: float) -> str:
        """Send a body. Blocks. Returns why that failed; "" if the receiver has confirmed it."""
        try:
            status, _ = outgoing.request(
                "POST", url, body, headers, timeout_s=timeout_s, most_bytes=0
            )
        except OSError as error:
            return outgoing.problem_of(error)
        if 200 <= status < 300:
            return ""
        return f"answers {status} {responses.get(status, '')}".rstrip()
