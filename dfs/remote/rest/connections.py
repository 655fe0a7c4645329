"""Opens connections to a gateway: through the proxy that the environment names, and with TLS.

Trusted are the operating system's authorities, those of `SSL_CERT_FILE`, and the one that
`dfs drive login` has stored for this host and port. That is a copy of the user's file, at
`CONFIG/authorities/HOST_PORT`. So it also holds for a client that the system starts.
"""

import os
import re
import ssl
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import truststore
from urllib3.connection import HTTPConnection, HTTPSConnection, ProxyConfig
from urllib3.exceptions import HTTPError
from urllib3.util import Url

from dfs.errors import Code, Failure
from dfs.net.http import authorities
from dfs.net.http.forward_proxy import PORTS, proxy_for
from dfs.remote.rest.errors import cause_of

BLOCK_BYTES = 1 << 20


def config_directory() -> Path:
    import platformdirs  # a connection without TLS does not need it

    base = os.environ.get("XDG_CONFIG_HOME")
    return Path(base, "dfs") if base else platformdirs.user_config_path("dfs")


class Connector:
    """Each request's target begins with `prefix`, and it has `headers`. Raises Failure CONFIG.

    `ca_file` is used in place of the stored authority.
    """

    def __init__(self, scheme: str, host: str, port: int | None, ca_file: str = "") -> None:
        self.has_tls = scheme == "https"
        self._host = host
        self._port = port or PORTS[scheme]
        self._ca_file = ca_file
        try:
            self.proxy = proxy_for(scheme, host, self._port)
        except OSError as error:
            raise Failure(Code.CONFIG, str(error.strerror)) from None
        self.prefix = ""
        self.headers: dict[str, str] = {}
        if self.proxy is not None and not self.has_tls:
            name = f"[{host}]" if ":" in host else host.encode("idna").decode()
            self.prefix = Url(scheme, host=name, port=port).url
            self.headers.update(self.proxy.headers)

    @property
    def stored_authority(self) -> Path:
        return config_directory() / "authorities" / f"{quote(self._host)}_{self._port}"

    def connect(self, timeout_s: float) -> HTTPConnection:
        """Blocks. Raises OSError and urllib3's errors."""
        connection = self._new()
        connection.timeout = timeout_s
        connection.blocksize = BLOCK_BYTES
        try:
            connection.connect()
        except (OSError, HTTPError) as error:
            connection.close()
            cause = cause_of(error)
            if self.proxy is None or isinstance(cause, ssl.SSLError):
                raise
            if refused := re.search(r"Tunnel connection failed: (\d+)", str(cause)):
                raise self.proxy.refusal(int(refused[1])) from None
            raise self.proxy.error(getattr(cause, "strerror", None) or str(cause)) from None
        return connection

    def _new(self) -> HTTPConnection:
        proxy = self.proxy
        host, port = (proxy.host.strip("[]"), proxy.port) if proxy else (self._host, self._port)
        has_tls_proxy = proxy is not None and proxy.scheme == "https"
        if not self.has_tls and not has_tls_proxy:
            return HTTPConnection(host, port)
        connection = HTTPSConnection(host, port, ssl_context=self._context())
        if proxy is not None and self.has_tls:
            connection.proxy = Url(proxy.scheme, host=proxy.host, port=proxy.port)
            connection.proxy_config = ProxyConfig(
                ssl_context=self._context() if has_tls_proxy else None,
                use_forwarding_for_https=False,
                assert_hostname=None,
                assert_fingerprint=None,
            )
            connection.set_tunnel(self._host, self._port, dict(proxy.headers), proxy.scheme)
        return connection

    def _context(self) -> ssl.SSLContext:
        """Threads must not share one: truststore changes its settings during a handshake."""
        context = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if named := os.environ.get(authorities.VARIABLE, "").strip():
            with suppress(Failure):  # the refusal of a certificate names it
                authorities.load(context, named, authorities.VARIABLE)
        if self._ca_file or os.path.exists(self.stored_authority):
            authorities.load(context, self._ca_file or str(self.stored_authority), "the authority")
        return context
