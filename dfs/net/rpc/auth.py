"""Both sides prove that they have the cluster's key: the part of the handshake without I/O.

Wire ids 201 to 203, and 1219.

    dialer                                   acceptor
      HELLO(nonce, identity)      ------->
                                  <-------   CHALLENGE(nonce, identity)
      PROOF(mac "dialer")         ------->   verifies, or REJECTs and closes
      verifies, or closes         <-------   PROOF(mac "acceptor")
      with TLS from here on, if the acceptor has proven the fingerprint of a certificate:
      PROOF(mac "dialer, inside") ------->   verifies; serves nothing before that

A mac is HMAC-SHA256 under the cluster's key over: a label with the direction, the protocol version,
and the whole headers of HELLO and CHALLENGE, each with its length before it. So it covers both
nonces, both identities and all other fields. The key itself is never sent. The dialer proves the
key first; before that it gets only the CHALLENGE. A mac cannot be sent back to its sender, because
it contains the direction. It cannot be used on another connection, because it contains the nonces.

The dialer decides whether the connection is encrypted, and asks for it in its HELLO. The CHALLENGE
then has the fingerprint of the acceptor's certificate. The macs cover both, so an attacker in the
middle can neither remove the offer nor show another certificate. The proof inside TLS shows the
acceptor that the peer in the TLS session is the dialer. Without TLS, an attacker in the middle can
read and change everything.

A node may accept several keys. The connection uses the first key of the dialer.

Both sides name their shard and region, and refuse a peer of another (`check_place`).

A dialer with a credential names it in its HELLO. The macs are then made with the credential's
shared key, and the dialer signs its own (`dfs.net.rpc.credential_proofs`).
"""

import errno
import hashlib
import hmac
import struct
from collections.abc import Callable, Iterable

import msgspec

from dfs.config.key_file import credential_name
from dfs.errors import OTHER_SHARD, Code, Failure, printable
from dfs.net.rpc import codec, credential_proofs
from dfs.net.rpc.admission import WRONG, refused
from dfs.net.rpc.codec import Message
from dfs.net.rpc.frame import VERSION
from dfs.net.rpc.identity import Identity

NONCE_BYTES = 32
HEADER_MAX_BYTES = 1024  # of any handshake frame; they have no payload
_ROLE_MAX_CHARS = 32
_ADDRESS_MAX_CHARS = 300
_DESCRIPTION_MAX_CHARS = 120
_LABEL = b"dfs rpc handshake, proof of the "
_INSIDE = b"dialer, inside"


class Hello(Message, tag=201):
    """The dialer introduces itself. `max_in_flight`: how many requests it accepts at a time.

    `encrypt`: it wants TLS after the handshake. `is_lane`: it will only read (`dfs.net.rpc.lanes`).
    """

    nonce: bytes
    role: str
    id: int
    address: str
    max_in_flight: int
    encrypt: bool = False
    credential: str = ""
    description: str = ""  # of a client
    shard: int = 0
    region: str = ""
    is_lane: bool = False


class Challenge(Message, tag=202):
    """The acceptor introduces itself.

    `certificate`: the fingerprint of its certificate; "" without TLS.
    """

    nonce: bytes
    role: str
    id: int
    address: str
    max_in_flight: int
    certificate: bytes = b""
    shard: int = 0
    region: str = ""


class Proof(Message, tag=203):
    mac: bytes


class SignedProof(Message, tag=1219):
    """The PROOF of a dialer with a credential."""

    mac: bytes
    signature: bytes


class Dialer:
    """The side that connects.

    Call `hello`, `answer`, `check`, and with a `certificate`, `inside`.
    """

    def __init__(
        self,
        key: bytes,
        identity: Identity,
        nonce: bytes,
        max_in_flight: int,
        *,
        encrypt: bool = False,
        description: str = "",
        _is_lane: bool = False,
    ) -> None:
        self.key = key
        self.certificate = b""  # the acceptor's fingerprint; proven once `check` has returned
        self._nonce = nonce
        self._credential = credential_name(key)
        self._mac_key = credential_proofs.shared_key(key) if self._credential else key
        hello = Hello(
            nonce,
            identity.role,
            identity.id,
            identity.address,
            max_in_flight,
            encrypt,
            self._credential,
            printable(description)[:_DESCRIPTION_MAX_CHARS],
            identity.shard,
            identity.region,
            _is_lane,
        )
        self.hello = codec.encode(hello)
        self._encrypt = encrypt
        self._challenge = b""

    def answer(self, challenge: bytes) -> tuple[bytes, Identity, int]:
        """Return the PROOF header for a CHALLENGE header, and the peer's unproven identity.

        Returns (header, identity, its max_in_flight). Raises Failure(UNAUTHENTICATED).
        """
        said = _decode(Challenge, challenge)
        if said.nonce == self._nonce:
            raise unproven("it sent this side's own nonce back")
        if said.certificate and not self._encrypt:
            raise unproven("it offers a certificate that nobody has asked for")
        if self._encrypt and not said.certificate:
            raise unproven("it offers no certificate")
        self._challenge, self.certificate = challenge, said.certificate
        return self._proof(b"dialer"), _identity(said), said.max_in_flight

    def check(self, proof: bytes) -> None:
        """Verify the acceptor's PROOF header. Raises Failure(UNAUTHENTICATED)."""
        _verify(
            _decode(Proof, proof).mac, _mac(self._mac_key, b"acceptor", self.hello, self._challenge)
        )

    def inside(self) -> bytes:
        """Return the PROOF header to send inside TLS, after comparing the certificate."""
        return self._proof(_INSIDE)

    def _proof(self, direction: bytes) -> bytes:
        mac = _mac(self._mac_key, direction, self.hello, self._challenge)
        if self._credential:
            return codec.encode(SignedProof(mac, credential_proofs.sign(self.key, mac)))
        return codec.encode(Proof(mac))


class Acceptor:
    """The side that accepts. Call `challenge`, `accept`, and if it `encrypts`, `admit`."""

    def __init__(
        self, keys: Iterable[bytes], identity: Identity, nonce: bytes, max_in_flight: int
    ) -> None:
        self.key = b""  # the key that the dialer has proven
        self.encrypts = False
        self.credential = ""  # the name that the dialer has sent; see `expect`
        self._public_key = b""
        self.description = ""
        self.is_lane = False
        self._keys = keys
        self._nonce = nonce
        self._said = Challenge(
            nonce,
            identity.role,
            identity.id,
            identity.address,
            max_in_flight,
            shard=identity.shard,
            region=identity.region,
        )
        self._challenge = self._hello = b""

    def challenge(
        self, hello: bytes, certificate: Callable[[], bytes] = bytes
    ) -> tuple[bytes, Identity, int]:
        """Return the CHALLENGE header for a HELLO header, and the peer's unproven identity.

        `certificate` returns the fingerprint of this side's certificate. It is called if the peer
        wants TLS. Returns (header, identity, its max_in_flight). Raises Failure(UNAUTHENTICATED).
        """
        said = _decode(Hello, hello)
        if said.nonce == self._nonce:
            raise unproven("it sent this side's own nonce back")
        self.description = said.description[:_DESCRIPTION_MAX_CHARS]
        self.is_lane = said.is_lane
        if said.credential:
            self.credential = said.credential
            self._keys = ()
        if said.encrypt:
            self._said = msgspec.structs.replace(self._said, certificate=certificate())
        self.encrypts = bool(self._said.certificate)
        self._hello, self._challenge = hello, codec.encode(self._said)
        return self._challenge, _identity(said), said.max_in_flight

    def expect(self, shared_key: bytes, public_key: bytes) -> None:
        """Take the keys of the credential that the dialer has named. Without them it is refused."""
        self._keys = (shared_key,)
        self._public_key = public_key

    def accept(self, proof: bytes) -> bytes:
        """Verify the dialer's PROOF header and return this side's.

        Raises Failure(UNAUTHENTICATED).
        """
        said = self._mac_in(proof)
        for key in self._keys:
            if hmac.compare_digest(said, _mac(key, b"dialer", self._hello, self._challenge)):
                self.key = key
                return codec.encode(Proof(_mac(key, b"acceptor", self._hello, self._challenge)))
        if self.credential:
            raise refused(self.credential, WRONG)
        raise unproven("it has another cluster key")

    def admit(self, proof: bytes) -> None:
        """Verify the PROOF header that the dialer sent inside TLS."""
        _verify(self._mac_in(proof), _mac(self.key, _INSIDE, self._hello, self._challenge))

    def _mac_in(self, proof: bytes) -> bytes:
        """Return the mac of the dialer's PROOF header. That of a credential must be signed."""
        if not self.credential:
            return _decode(Proof, proof).mac
        said = _decode(SignedProof, proof)
        if not credential_proofs.is_signed(self._public_key, said.mac, said.signature):
            raise refused(self.credential, WRONG)
        return said.mac


def _mac(key: bytes, direction: bytes, hello: bytes, challenge: bytes) -> bytes:
    mac = hmac.new(key, digestmod=hashlib.sha256)
    for part in (_LABEL + direction, bytes([VERSION]), hello, challenge):
        mac.update(struct.pack(">I", len(part)) + part)
    return mac.digest()


def _verify(mac: bytes, expected: bytes) -> None:
    if not hmac.compare_digest(mac, expected):
        raise unproven("it has another cluster key")


def _decode[M: codec.Message](cls: type[M], header: bytes) -> M:
    try:
        return codec.decode_as(cls, header)
    except Failure as failure:
        raise unproven(failure.message) from None


def _identity(said: Hello | Challenge) -> Identity:
    printable = (said.role + said.address + said.region).isprintable()
    if (
        len(said.nonce) != NONCE_BYTES
        or len(said.role) > _ROLE_MAX_CHARS
        or len(said.address) > _ADDRESS_MAX_CHARS
        or said.max_in_flight < 1
        or not printable
    ):
        raise unproven(f"its {type(said).__name__} is malformed")
    return Identity(said.role, said.id, said.address, said.shard, said.region)


def check_place(own: Identity, peer: Identity) -> None:
    """Raise Failure unless both are of one shard, and name no different regions (S2).

    A chunkserver's address may only be outdated, so for it the error is that of a lost connection.
    """
    if peer.shard != own.shard:
        text = f"{peer} is of shard {peer.shard}, not of shard {own.shard}"
        text += ": see `shard` and `masters` in the configuration"
    elif own.region and peer.region not in ("", own.region):
        text = f"{peer} is in the region {peer.region!r}, not in {own.region!r}"
        text += ": see `region` in the configuration"
    else:
        return
    code = Code.CONNECTION_LOST if peer.role == "chunkserver" else Code.UNAUTHENTICATED
    raise Failure(code, text, errno=errno.EIO, detail=OTHER_SHARD)


def unproven(why: str) -> Failure:
    return Failure(Code.UNAUTHENTICATED, f"the peer did not prove the cluster key: {why}")
