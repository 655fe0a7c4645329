"""The gateway's certificate.

Its files may be replaced while the gateway runs. New connections use the new one.
"""

import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

import dfs.runtime  # noqa: F401  (adds `os.memfd_create`)
from dfs.config import text_file
from dfs.errors import Code, Failure


class Certificate:
    """The files of a certificate chain and its key."""

    def __init__(self, chain_path: str, key_path: str) -> None:
        self._chain_path = os.path.expanduser(chain_path)
        self._key_path = os.path.expanduser(key_path)
        self._loaded: tuple[int, int] = (0, 0)
        self.context()

    def context(self) -> ssl.SSLContext:
        """The TLS context for the present files, or for the last valid ones."""
        try:
            now = os.stat(self._chain_path).st_mtime_ns, os.stat(self._key_path).st_mtime_ns
            if now != self._loaded:
                made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                made.minimum_version = ssl.TLSVersion.TLSv1_2
                with _as_pem(self._chain_path) as chain, _as_pem(self._key_path) as key:
                    made.load_cert_chain(chain, key, _refuse_passphrase)
                self._context, self._loaded = made, now
        except (OSError, ValueError, Failure) as error:
            if self._loaded == (0, 0):
                text = f"the certificate in {self._chain_path} cannot be used: {error}"
                raise Failure(Code.CONFIG, text) from None
        return self._context


def _refuse_passphrase() -> NoReturn:
    """OpenSSL would ask at the terminal, and the gateway would stand still meanwhile."""
    raise ValueError("its key has a passphrase: remove that with `openssl pkey`")


@contextmanager
def _as_pem(path: str) -> Iterator[str]:
    """Yield the path of a plain copy in memory, since OpenSSL reads only files in ASCII."""
    pem = text_file.pem_blocks(text_file.read(path))
    if not pem:
        raise ValueError(f"{path} is not in the PEM format: convert it with `openssl`")
    descriptor = os.memfd_create("pem")
    try:
        os.write(descriptor, pem.encode("latin-1"))
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)
