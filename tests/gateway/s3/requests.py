"""Signed requests without a network, for a gateway that lives in the same process."""

import hashlib
from collections.abc import Mapping
from datetime import UTC, datetime
from types import MappingProxyType

from dfs.gateway.s3.auth import sigv4
from dfs.net.http.connection import PIECE_BYTES, Request
from dfs.runtime import Buffer

HOST = "gateway"


class Bytes:
    """A body that is all there."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.length_bytes: int | None = len(data)

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        piece, self._data = self._data[:most_bytes], self._data[most_bytes:]
        return piece


def anonymous(
    method: str, target: str, data: bytes = b"", more: dict[str, str] | None = None
) -> Request:
    """A request of nobody in particular."""
    return Request(method, target, {"host": HOST, **(more or {})}, Bytes(data))


def signed(
    method: str,
    target: str,
    key: tuple[str, str],
    now_s: float,
    data: bytes = b"",
    more: Mapping[str, str] = MappingProxyType({}),
) -> Request:
    """A request of whoever has that key, with its secret; and `more` headers."""
    access_key, secret = key
    at = datetime.fromtimestamp(now_s, UTC).strftime("%Y%m%dT%H%M%SZ")
    headers = {
        "host": HOST,
        "x-amz-content-sha256": hashlib.sha256(data).hexdigest(),
        "x-amz-date": at,
        **more,
    }
    request = Request(method, target, headers, Bytes(data))
    scope = f"{at[:8]}/us-east-1/s3/aws4_request"
    claim = sigv4.Claim(access_key, scope, tuple(headers), "", at)
    signature = sigv4.signature_of(request, claim, secret)
    names = ";".join(claim.signed_headers)
    headers["authorization"] = (
        f"{sigv4.ALGORITHM} Credential={access_key}/{scope}, SignedHeaders={names},"
        f" Signature={signature}"
    )
    return request
