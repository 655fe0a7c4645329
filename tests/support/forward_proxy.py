"""A forward proxy on the loopback address. It passes requests on to loopback ports only."""

import select
import socket
import socketserver
import threading
from base64 import b64encode
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

CREDENTIALS = "ann:p@ss/w#rd"


class _Relay(socketserver.StreamRequestHandler):
    rbufsize = 0

    def handle(self):
        method, target, _ = self.rfile.readline().decode().split()
        head = list(iter(lambda: self.rfile.readline().strip(), b""))
        if not any(line.endswith(b64encode(CREDENTIALS.encode())) for line in head):
            self.wfile.write(b"HTTP/1.1 407 Who\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            return
        self.server.methods.append(method)
        parts = urlsplit(f"//{target}" if method == "CONNECT" else target)
        with socket.create_connection(("127.0.0.1", parts.port)) as server, suppress(OSError):
            if method == "CONNECT":
                self.wfile.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            else:
                first = f"{method} {target.partition(parts.netloc)[2]} HTTP/1.1".encode()
                server.sendall(b"\r\n".join((first, *head, b"Connection: close", b"", b"")))
            peers = {server: self.connection, self.connection: server}
            while data := (ready := select.select(peers, (), ())[0][0]).recv(1 << 16):
                peers[ready].sendall(data)


def clear_proxy_variables(monkeypatch):
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@contextmanager
def forward_proxy(monkeypatch, credentials=CREDENTIALS):
    """Name a new proxy in the environment. Yields the methods that it has passed on."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Relay) as server:
        server.daemon_threads = True
        server.methods = []
        clear_proxy_variables(monkeypatch)
        for name in ("HTTP_PROXY", "HTTPS_PROXY"):
            monkeypatch.setenv(name, f"http://{credentials}@127.0.0.1:{server.server_address[1]}")
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.methods
        finally:
            server.shutdown()
