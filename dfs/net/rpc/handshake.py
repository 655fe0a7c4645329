"""The handshake on a stream: exchanges the frames of `dfs.net.rpc.auth`. All of them are small.

Until the peer has proven the key, only the next frame of the handshake is read. If TLS follows, the
last unencrypted frame must be followed directly by TLS. These functions have no time limit; the
caller sets one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dfs.config.key_file import credential_name, oddity
from dfs.errors import Code, Failure
from dfs.net.rpc import codec, frame
from dfs.net.rpc.admission import UNENCRYPTED, Admission, check_connections, check_lane, refused
from dfs.net.rpc.auth import HEADER_MAX_BYTES, NONCE_BYTES, Acceptor, Dialer, check_place, unproven
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.frame import FrameLimits, Kind
from dfs.net.rpc.identity import Identity
from dfs.net.rpc.inbox import Inbox
from dfs.net.rpc.problem import Problem, to_problem
from dfs.net.rpc.tls_contexts import EncryptedStream, fingerprint_of
from dfs.runtime.network import Stream, send_all

if TYPE_CHECKING:
    from dfs.messages.credentials import Credential, CredentialRecord


_LIMITS = FrameLimits(header_bytes=HEADER_MAX_BYTES, payload_bytes=0)


@dataclass(frozen=True, slots=True)
class Introduction:
    """The result of the handshake: the peer's identity, and how to continue with it."""

    identity: Identity
    max_in_flight: int  # requests that the peer accepts at a time
    key: bytes = field(repr=False)  # the key that both sides have proven
    stream: Stream  # the TLS stream, or the original one
    inbox: Inbox
    credential: Credential | None = None  # that the peer has proven, in place of the cluster key
    description: str = ""  # that a client gives of itself
    is_lane: bool = False  # see `Hello`


async def greet(
    endpoint: Endpoint, stream: Stream, inbox: Inbox, *, _is_lane: bool = False
) -> Introduction:
    """Do the dialer's part. Raises Failure(UNAUTHENTICATED), OSError, EOFError."""
    endpoint.keyring.refresh()
    dialer = Dialer(
        endpoint.keyring.first,
        endpoint.identity,
        endpoint.env.random.token(NONCE_BYTES),
        endpoint.limits.max_in_flight,
        encrypt=endpoint.encrypts(stream),
        description=endpoint.description,
        _is_lane=_is_lane,
    )
    await _send(stream, Kind.HELLO, dialer.hello)
    proof, identity, max_in_flight = dialer.answer(await _receive(inbox, Kind.CHALLENGE))
    await _send(stream, Kind.PROOF, proof)
    check_place(endpoint.identity, identity)  # after the proof, so that the peer says why, too
    dialer.check(await _receive(inbox, Kind.PROOF, dialer.key))
    if dialer.certificate:
        stream = tls = await _encrypted(endpoint, stream, inbox, accepts=False)
        if fingerprint_of(tls.peer_certificate()) != dialer.certificate:
            raise unproven("it shows another certificate than the one that was proven")
        await _send(stream, Kind.PROOF, dialer.inside())
        inbox = Inbox(stream, inbox.capacity_bytes)
    return Introduction(identity, max_in_flight, dialer.key, stream, inbox, is_lane=_is_lane)


def _anybody(_: Identity) -> None:
    """Accept every peer that has proven the key."""


async def admit(
    endpoint: Endpoint,
    stream: Stream,
    inbox: Inbox,
    check: Callable[[Identity], None] = _anybody,
    admission: Admission | None = None,
) -> Introduction:
    """Do the acceptor's part. A refused peer gets a REJECT. Raises like `greet`.

    `check` is called with a peer that has proven the key, and may raise a Failure. That ends the
    handshake without a message, so that the peer treats it as a lost connection and tries again.
    """
    endpoint.keyring.refresh()
    nonce = endpoint.env.random.token(NONCE_BYTES)
    keys, limits = endpoint.keyring.keys, endpoint.limits
    acceptor = Acceptor(keys, endpoint.identity, nonce, limits.max_in_flight)
    try:
        hello = await _receive(inbox, Kind.HELLO)
        challenge, identity, max_in_flight = acceptor.challenge(hello, endpoint.encryption.offer)
        await _send(stream, Kind.CHALLENGE, challenge)
        peer_proof = await _receive(inbox, Kind.PROOF)
        check_place(endpoint.identity, identity)
        record = await _named_credential(acceptor, admission)
        proof = acceptor.accept(peer_proof)
        if record is not None:
            _check_usable(record, is_private=acceptor.encrypts or stream.is_loopback)
            check_connections(endpoint, record, _is_lane=acceptor.is_lane)
            identity = Identity("client", 0, "", identity.shard)  # whatever it claims to be
    except Failure as failure:
        _reject(stream, failure)
        raise
    check(identity)
    if acceptor.is_lane:
        check_lane(endpoint)
    await _send(stream, Kind.PROOF, proof)
    if acceptor.encrypts:
        stream = await _encrypted(endpoint, stream, inbox, accepts=True)
        inbox = Inbox(stream, inbox.capacity_bytes)
        acceptor.admit(await _receive(inbox, Kind.PROOF))
        if record is not None:  # others may have connected meanwhile
            check_connections(endpoint, record, _is_lane=acceptor.is_lane)
    credential = None if record is None else record.credential
    return Introduction(
        identity,
        max_in_flight,
        acceptor.key,
        stream,
        inbox,
        credential,
        acceptor.description,
        acceptor.is_lane,
    )


async def _named_credential(
    acceptor: Acceptor, admission: Admission | None
) -> CredentialRecord | None:
    """Look up the credential that the peer has named, and give the acceptor its keys."""
    if not acceptor.credential or admission is None:
        return None
    record = await admission.find(acceptor.credential)
    if record is not None:
        acceptor.expect(record.verifier.shared_key, record.verifier.public_key)
    return record


def _check_usable(record: CredentialRecord, *, is_private: bool) -> None:
    if not record.is_active:
        raise refused(record.credential.name, record.state)
    if not is_private:
        raise refused(record.credential.name, UNENCRYPTED)


async def _encrypted(
    endpoint: Endpoint, stream: Stream, inbox: Inbox, *, accepts: bool
) -> EncryptedStream:
    if inbox.end > inbox.start:
        raise unproven("it sent something in the clear where TLS was expected")
    tls = endpoint.encryption.wrap(stream, accepts=accepts)
    await tls.begin()
    return tls


async def _send(stream: Stream, kind: Kind, header: bytes) -> None:
    await send_all(stream, [frame.pack(kind, 0, len(header), 0) + header])


def _reject(stream: Stream, failure: Failure) -> None:
    """Send the peer a REJECT, without waiting for it to read that."""
    code = Failure(failure.code, "refused", detail=failure.detail)  # a stranger gets no message
    header = codec.encode(to_problem(code))
    stream.send_nowait([frame.pack(Kind.REJECT, 0, len(header), 0) + header])


async def _receive(inbox: Inbox, expected: Kind, proven: bytes = b"") -> bytes:
    """Return the header of the expected frame. `proven` is the key that the peer may refuse."""
    await inbox.need(frame.PREFIX_BYTES)
    prefix = frame.parse(inbox.data, inbox.start, _LIMITS)
    if prefix.kind not in (expected, Kind.REJECT) or (
        expected is Kind.HELLO and prefix.kind is not expected
    ):
        text = f"a {prefix.kind.name} frame where {expected.name} was expected"
        raise unproven(text)
    await inbox.need(frame.PREFIX_BYTES + prefix.header_bytes)
    inbox.take(frame.PREFIX_BYTES)
    header = bytes(inbox.take(prefix.header_bytes))
    if prefix.kind is Kind.REJECT:
        raise _rejected(header, proven)
    return header


def _rejected(header: bytes, key: bytes) -> Failure:
    problem = codec.decode_as(Problem, header)
    if name := credential_name(key):
        return refused(name, problem.detail)
    if problem.code == Code.UNAUTHENTICATED:
        text = "the peer does not accept this side's cluster key"
        if odd := oddity(key):
            text += f"; there are {odd} in it, and every byte counts: copy the key file as it is"
        return Failure(Code.UNAUTHENTICATED, text)
    return Failure(Code.UNAUTHENTICATED, "the peer refused the handshake")
