"""A webhook: sends one JSON document by HTTP POST to the user's URL.

The URL is a secret, because everybody who knows it can write into the chat. So only its scheme,
host and port are ever shown, also in errors.
"""

import base64
import json
import urllib.parse
from dataclasses import dataclass, field
from typing import Any

from dfs import __version__
from dfs.errors import Code, Failure
from dfs.net.http.webhook import WebhookSender


@dataclass(frozen=True)
class Webhook:
    """The receiver. `place` may be shown to people."""

    place: str
    _url: str = field(repr=False)
    _headers: dict[str, str] = field(repr=False)

    def post(self, document: dict[str, Any], timeout_s: float) -> None:
        """Send a document. Blocks. Raises Failure(UNAVAILABLE) unless the receiver confirms it."""
        body = json.dumps(document).encode()
        if problem := WebhookSender().post(self._url, body, self._headers, timeout_s):
            raise Failure(Code.UNAVAILABLE, f"{self.place}: {problem}")


def parse(url: str) -> Webhook:
    """Parse a URL. `user:password@` before the host is sent as HTTP basic authentication.

    Raises Failure(CONFIG).
    """
    try:
        parts = urllib.parse.urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError:
        host, port = None, None
    if not host or parts.scheme not in ("http", "https") or not _plain(url):
        raise Failure(Code.CONFIG, "--notify takes a URL that begins with http:// or https://")
    netloc = f"[{host}]" if ":" in host else host
    netloc += "" if port is None else f":{port}"
    headers = {"Content-Type": "application/json", "User-Agent": f"dfs/{__version__}"}
    if parts.username is not None:
        user, password = map(urllib.parse.unquote, (parts.username, parts.password or ""))
        headers["Authorization"] = (
            f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"
        )
    target = urllib.parse.urlunsplit((parts.scheme, netloc, parts.path or "/", parts.query, ""))
    return Webhook(f"{parts.scheme}://{netloc}", target, headers)


def _plain(url: str) -> bool:
    """Whether the text has only characters that URLs may have."""
    return all("!" <= character <= "~" for character in url)
