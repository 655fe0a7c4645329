"""The certificate authorities that outgoing connections trust: HTTP, buckets and mail.

They are those of the system, and those in the file that `SSL_CERT_FILE` names. A file may be DER,
or PEM, also in UTF-16 or with a byte order mark. It is read again when it has changed.
"""

import functools
import logging
import os
import ssl
from contextlib import suppress

from dfs.config import text_file
from dfs.errors import Code, Failure

log = logging.getLogger(__name__)

VARIABLE = "SSL_CERT_FILE"
CONTEXTS_KEPT = 8
_DER_SEQUENCE = b"\x30\x82"
_UNKNOWN_ISSUER = (2, 18, 19, 20, 21)  # OpenSSL's X509_V_ERR_ codes


def client_context(ca_file: str = "") -> ssl.SSLContext:
    """Return a context that checks servers. Blocks.

    With `ca_file`, only its authorities count, and Failure(CONFIG) is raised if it has none.
    """
    if ca_file:
        context = _empty_context()
        load(context, ca_file, "ca_file")
        return context
    named = os.environ.get(VARIABLE, "").strip()
    system = ssl.get_default_verify_paths()
    return _default_context(named, _changed_ns(named), _changed_ns(system.capath or ""))


def refusal(error: ssl.SSLCertVerificationError) -> str:
    """Say why a server's certificate was refused, with the remedy for a private authority."""
    text = f"its certificate is not accepted: {error.verify_message}"
    if error.verify_code not in _UNKNOWN_ISSUER:
        return text
    if named := os.environ.get(VARIABLE, "").strip():
        try:
            load(_empty_context(), named, VARIABLE)
        except Failure as failure:
            return f"{text}; {failure.message}"
    return f"{text}; name the file of its authority in {VARIABLE}"


@functools.lru_cache(CONTEXTS_KEPT)
def _default_context(named: str, *_versions: int) -> ssl.SSLContext:
    context = _empty_context()
    context.load_default_certs()
    if named:
        with suppress(OSError):  # OpenSSL skips the system's file if the variable is set
            context.load_verify_locations(ssl.get_default_verify_paths().openssl_cafile)
        try:
            load(context, named, VARIABLE)
        except Failure as failure:
            log.warning("%s; only the system's authorities are trusted", failure.message)
    return context


def _empty_context() -> ssl.SSLContext:
    # create_default_context() refuses authorities without a key usage, which is how
    # `openssl req -x509` makes them.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate authority suffices
    return context


def load(context: ssl.SSLContext, path: str, about: str) -> None:
    """Add the authorities of a file. Raises Failure(CONFIG), whose text begins with `about`."""
    data = text_file.read(path, about)
    try:
        if data.startswith(_DER_SEQUENCE):
            context.load_verify_locations(cadata=data)
        elif pem := text_file.pem_blocks(data, "CERTIFICATE"):
            context.load_verify_locations(cadata=pem)
        else:  # OpenSSL's own forms, such as TRUSTED CERTIFICATE
            context.load_verify_locations(os.path.expanduser(path))
    except ssl.SSLError, TypeError:  # the second for letters that are not ASCII
        raise Failure(Code.CONFIG, f"{about} {path}: it has no certificate") from None


def _changed_ns(path: str) -> int:
    try:
        return os.stat(os.path.expanduser(path)).st_ctime_ns
    except OSError:
        return 0
