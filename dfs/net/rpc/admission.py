"""What a server provides to accept *limited* connections, which are made with a credential.

A server without an `Admission` accepts only the cluster key. This module also has the sentences
for a refused credential. The handshake sends only their keys, since a REJECT is not authenticated.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

from dfs.errors import INSUFFICIENT, Code, Failure

if TYPE_CHECKING:
    from dfs.messages.credentials import Credential, CredentialRecord
    from dfs.net.rpc.endpoint import Endpoint, Inbound

WRONG = "wrong"
UNENCRYPTED = "unencrypted"
REVOKED = "revoked"
CROWDED = "crowded"
UNCONFIRMED = "unconfirmed"
LIMITED_PART = 0.75  # of a server's connections; the rest is kept for the cluster key
_LANES_PART = 0.25  # with more of its connections in use, a server accepts no lane
_REASONS = {
    CROWDED: "has too many connections: see `dfs credential limit --connections`",
    UNCONFIRMED: "cannot be confirmed, since this server reaches no leader: see `dfs status`",
    WRONG: "is unknown to this cluster, or has another secret there: see `dfs credential list`",
    UNENCRYPTED: "needs an encrypted connection: set `encrypt_loopback = true` under [rpc]",
    REVOKED: "was revoked: ask the cluster's administrator for a new one",
    "suspended": "is suspended since a recovery: an administrator must run `dfs credential resume`",
}


class Admission(Protocol):
    """Decides about the limited connections of one server."""

    async def find(self, name: str) -> CredentialRecord | None:
        """Return the credential that an unproven peer names. May raise a retryable Failure."""

    def answer(self, handler: Callable[[Any], Any], request: Any) -> Any:
        """Pass a `Request` of a limited connection to its handler, or raise Failure."""


def refused(name: str, reason: str) -> Failure:
    """Return the error for a credential. `reason` is its state, or a constant of this module."""
    reason = str(reason) if reason in _REASONS else WRONG
    text = f"the credential {name!r} {_REASONS[reason]}"
    code = Code.OVERLOADED if reason in (CROWDED, UNCONFIRMED) else Code.UNAUTHENTICATED
    return Failure(code, text, detail=reason)


def is_refusal(failure: Failure) -> bool:
    """Whether the failure lies with the credential, so that waiting does not help."""
    return not failure.retryable and failure.detail in (INSUFFICIENT, *_REASONS)


def limited_connections(endpoint: Endpoint) -> list[tuple[Inbound, Credential]]:
    return [(one, one.credential) for one in endpoint.inbound if one.credential is not None]


class NoLaneError(Failure):
    """The peer has proven itself, and goes on with its ordinary connection."""

    def __init__(self) -> None:
        super().__init__(Code.OVERLOADED, "no connection is left for a lane", detail=CROWDED)


def check_lane(endpoint: Endpoint) -> None:
    """Raise OVERLOADED unless there are connections to spare."""
    if len(endpoint.inbound) >= _LANES_PART * endpoint.limits.max_connections:
        raise NoLaneError


def check_connections(
    endpoint: Endpoint, record: CredentialRecord, *, _is_lane: bool = False
) -> None:
    """Raise OVERLOADED if the credential may not have another connection.

    Its lanes count apart, or those of some mounts would keep its other mounts out.
    """
    limited = limited_connections(endpoint)
    numbers = [credential.number for one, credential in limited if one.is_lane == _is_lane]
    is_full = len(limited) >= LIMITED_PART * endpoint.limits.max_connections
    if is_full or numbers.count(record.credential.number) >= record.limits.connections:
        raise NoLaneError if _is_lane else refused(record.credential.name, CROWDED)
