"""The TLS contexts of a node, and its certificate.

Each process that accepts connections makes its own certificate and keeps it only in memory.
`dfs.net.rpc.auth` proves the certificate's fingerprint together with the cluster's key. So TLS
itself need not verify the certificate: it needs no authority, no name and no dates. Each context is
made when first needed.
"""

import hashlib
import logging
import os
import ssl
from datetime import datetime
from functools import cached_property

from dfs.runtime.network import Stream
from dfs.runtime.real import tls as compiled
from dfs.runtime.real.network import RealStream
from dfs.runtime.real.tls import CompiledTlsStream
from dfs.runtime.tls import TlsStream

log = logging.getLogger(__name__)

EncryptedStream = TlsStream | CompiledTlsStream

_NAME = "dfs"
_BEGIN, _END = datetime(2000, 1, 1), datetime(9999, 12, 31)
_CURVE = "prime256v1"  # key agreement takes a fifth of the time of OpenSSL's default


class Encryption:
    """The TLS contexts of one node."""

    def __init__(self) -> None:
        self._compiled: dict[bool, object] = {}  # contexts, by whether they accept

    def wrap(self, stream: Stream, *, accepts: bool) -> EncryptedStream:
        """Return a TLS stream through that one, before its handshake; compiled if possible."""
        if not (isinstance(stream, RealStream) and self._is_compiled):
            return TlsStream(stream, self.accepting if accepts else self.dialling, accepts=accepts)
        if accepts not in self._compiled:
            identity = self._made[1] if accepts else b""
            self._compiled[accepts] = compiled.make_context(_CURVE, identity)
        return CompiledTlsStream(stream, self._compiled[accepts])

    @cached_property
    def _is_compiled(self) -> bool:
        if compiled.WHY_NOT:
            log.info("encryption is slower without its compiled part: %s", compiled.WHY_NOT)
        return not compiled.WHY_NOT

    @cached_property
    def dialling(self) -> ssl.SSLContext:
        """The context for connections made by this node."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return _modern(context)

    @cached_property
    def accepting(self) -> ssl.SSLContext:
        """The context for connections made to this node."""
        context = _modern(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        context.num_tickets = 0
        file = os.memfd_create("certificate")  # `ssl` reads certificates only from files
        try:
            os.write(file, self._made[1])
            context.load_cert_chain(f"/proc/self/fd/{file}")
        finally:
            os.close(file)
        return context

    def offer(self) -> bytes:
        """Return the fingerprint of the certificate that `accepting` uses.

        The first call is slow.
        """
        assert self.accepting
        return fingerprint_of(self._made[0])

    @cached_property
    def _made(self) -> tuple[bytes, bytes]:
        """The certificate (DER), and the certificate with its key (PEM)."""
        return _make_certificate()


def fingerprint_of(certificate: bytes) -> bytes:
    """Return the SHA-256 hash of a certificate (DER)."""
    return hashlib.sha256(certificate).digest()


def _modern(context: ssl.SSLContext) -> ssl.SSLContext:
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve(_CURVE)
    return context


def _make_certificate() -> tuple[bytes, bytes]:
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    key = Ed25519PrivateKey.generate()
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, _NAME)])
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(_BEGIN)
        .not_valid_after(_END)
        .sign(key, None)
    )
    pem = serialization.Encoding.PEM
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    der = certificate.public_bytes(serialization.Encoding.DER)
    return der, secret + certificate.public_bytes(pem)
