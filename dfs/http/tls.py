"""The gateway's certificate.

Its files may be replaced while the gateway runs. New connections use the new one.
"""

from __future__ import annotations

import os
import ssl

from dfs.errors import Code, Failure


class Certificate:
    """The files of a certificate chain and its key."""

    def __init__(self, chain_path: str, key_path: str) -> None:
        self._chain_path, self._key_path = chain_path, key_path
        self._loaded: tuple[int, int] = (0, 0)
        self.context()

    def context(self) -> ssl.SSLContext:
        """The TLS context for the present files, or for the last valid ones."""
        try:
            now = os.stat(self._chain_path).st_mtime_ns, os.stat(self._key_path).st_mtime_ns
            if now != self._loaded:
                made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                made.minimum_version = ssl.TLSVersion.TLSv1_2
                made.load_cert_chain(self._chain_path, self._key_path)
                self._context, self._loaded = made, now
        except (OSError, ssl.SSLError) as error:
            if self._loaded == (0, 0):
                text = f"the certificate in {self._chain_path} cannot be used: {error}"
                raise Failure(Code.CONFIG, text) from None
        return self._context
