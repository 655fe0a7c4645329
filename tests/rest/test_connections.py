"""The REST client with proxies and a private authority. All servers are on loopback."""

import ssl
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trio

from dfs.cli import main
from dfs.errors import Code, Failure
from dfs.remote.rest import RestClient
from tests.support.certificates import make_certificate
from tests.support.forward_proxy import clear_proxy_variables, forward_proxy

SLOW_DOWN = b'{"code": "slow_down", "message": "", "help": ""}'


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = b'{"name": "ann"}'
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body) + self.path.endswith("/short")))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        """Send two lines in chunks that end elsewhere. The last chunk is missing."""
        self.send_response_only(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self.wfile.write(b"2\r\non\r\n4\r\ne\ntw\r\n2\r\no\n\r\n")

    def do_PUT(self) -> None:
        """Refuse the first two requests as a rate limit does, and then send the body back."""
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.puts += 1
        is_refused = self.server.puts <= 2
        self.send_response_only(429 if is_refused else 200)
        self.end_headers()
        self.wfile.write(SLOW_DOWN if is_refused else body)


@pytest.fixture(autouse=True)
def plain_machine(tmp_path, monkeypatch) -> None:
    clear_proxy_variables(monkeypatch)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)


@contextmanager
def serving(scheme: str, directory):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.puts = 0
        if scheme == "https":
            make_certificate(directory / "ca.pem", directory / "key.pem")
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(directory / "ca.pem", directory / "key.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"{scheme}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def name_at(url: str) -> str:
    with closing(RestClient(url, "dfs_token")) as rest:
        return trio.run(rest.call, "GET", "/me")["name"]


@pytest.mark.parametrize("options", [(), ("--ca", "ca.pem")])
def test_the_authority_of_a_login_is_kept_for_that_gateway(tmp_path, monkeypatch, options) -> None:
    with serving("https", tmp_path) as url:
        with pytest.raises(Failure, match="login --ca FILE"):
            name_at(url)
        with monkeypatch.context() as shell:
            if not options:
                shell.setenv("SSL_CERT_FILE", "ca.pem")
            assert main.run(["drive", "login", url, "--token", "dfs_token", *options]) == 0
        (tmp_path / "ca.pem").rename("moved.pem")
        assert name_at(url) == "ann"
        monkeypatch.setenv("SSL_CERT_FILE", "moved.pem")
        with pytest.raises(Failure, match="mismatch"):
            name_at(url.replace("127.0.0.1", "localhost"))


@pytest.mark.parametrize(("scheme", "method"), [("http", "GET"), ("https", "CONNECT")])
def test_the_proxy_variables_hold(tmp_path, monkeypatch, scheme, method) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", "ca.pem")
    with serving(scheme, tmp_path) as url:
        with forward_proxy(monkeypatch) as methods:
            assert (name_at(url), methods) == ("ann", [method])
        with forward_proxy(monkeypatch, "ann:wrong"):
            with pytest.raises(Failure, match=r"the proxy .* 407"):
                name_at(url)
            monkeypatch.setenv("NO_PROXY", "127.0.0.0/8")
            assert name_at(url) == "ann"


def test_a_change_that_a_rate_limit_refuses_is_repeated_even_as_the_first(tmp_path) -> None:
    with serving("http", tmp_path) as url, closing(RestClient(url, "dfs_token", 5.0)) as rest:
        assert trio.run(rest.send, "PUT", "/file", b"data", int, int) == b"data"


def test_an_answer_that_ends_early_is_an_error(tmp_path) -> None:
    with serving("http", tmp_path) as url, closing(RestClient(url, "dfs_token", 1.0)) as rest:
        with pytest.raises(Failure) as raised:
            trio.run(rest.send, "GET", "/short", b"", int, int)
        assert raised.value.code is Code.CONNECTION_LOST


def test_lines_arrive_whole_and_a_stream_that_is_broken_off_is_an_error(tmp_path) -> None:
    async def read() -> None:
        with closing(await rest.stream("/lines", b"")) as answer:
            assert [await answer.read_line() for _ in range(2)] == [b"one\n", b"two\n"]
            with pytest.raises(Failure) as raised:
                await answer.read_line()
        assert raised.value.code is Code.CONNECTION_LOST

    with serving("http", tmp_path) as url, closing(RestClient(url, "dfs_token", 1.0)) as rest:
        trio.run(read)
