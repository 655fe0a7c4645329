"""Asks other HTTP servers for JSON: identity providers and OpenSearch. It blocks.

Plain HTTP is only for this machine, and never passes a proxy.
"""

import json
from collections.abc import Mapping
from ipaddress import ip_address
from typing import Any
from urllib.parse import urlsplit

from dfs.errors import Code, Failure
from dfs.net.http import outgoing


def is_private(url: str) -> bool:
    """Whether nobody on the network can read what is sent to that address."""
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname or "", parts.port
        if parts.scheme != "http" or host == "localhost":
            return bool(host) and parts.scheme in ("http", "https")
        return ip_address(host).is_loopback
    except ValueError:
        return False


def ask(
    method: str,
    url: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    timeout_s: float = 10.0,
    most_bytes: int = 1 << 20,
) -> tuple[int, dict[str, Any]]:
    """Return the status and the JSON object; {} for another body. Raises Failure(UNAVAILABLE)."""
    if not is_private(url):
        raise Failure(Code.UNAVAILABLE, f"{url[:200]!r} is no HTTPS address")
    parts = urlsplit(url)
    headers = dict(headers or {})
    if body is not None and "content-type" not in map(str.lower, headers):
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    try:
        status, data = outgoing.request(
            method,
            url,
            body,
            headers,
            timeout_s=timeout_s,
            most_bytes=most_bytes,
            direct=parts.scheme == "http",
        )
    except OSError as error:
        raise Failure(Code.UNAVAILABLE, f"{parts.netloc}: {outgoing.problem_of(error)}") from None
    try:
        found = json.loads(data)
    except ValueError, RecursionError:
        found = None
    return status, found if isinstance(found, dict) else {}
