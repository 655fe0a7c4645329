"""Asks other HTTP servers for JSON: identity providers and OpenSearch. It blocks.

Certificates are checked against the system's, or `SSL_CERT_FILE`. A redirect is an answer like any
other, so no secret follows it. Plain HTTP is only for this machine.
"""

from __future__ import annotations

import http.client
import json
import urllib.error
import urllib.request
from collections.abc import Mapping
from ipaddress import ip_address
from typing import Any
from urllib.parse import urlsplit

from dfs.errors import Code, Failure
from dfs.http.webhook import NoRedirects, problem_of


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
    direct = [urllib.request.ProxyHandler({})] if url.startswith("http:") else []
    opener = urllib.request.build_opener(NoRedirects, *direct)
    try:
        request = urllib.request.Request(url, body, dict(headers or {}), method=method)
        try:
            answer = opener.open(request, timeout=timeout_s)
        except urllib.error.HTTPError as refusal:
            answer = refusal
        with answer:
            status, data = answer.status, answer.read(most_bytes)
    except (OSError, http.client.HTTPException, ValueError) as error:
        raise Failure(Code.UNAVAILABLE, f"{urlsplit(url).netloc}: {problem_of(error)}") from None
    try:
        found = json.loads(data)
    except (ValueError, RecursionError):
        found = None
    return status, found if isinstance(found, dict) else {}
