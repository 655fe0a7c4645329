"""Outgoing connections use the environment's proxy, and trust private authorities."""

import email
import email.policy
import socket
import ssl
from urllib.parse import urlsplit

import pytest
import trio
from aiosmtpd.controller import Controller

from dfs.gateway.accounts import mail
from dfs.gateway.accounts.outbox import MailServer
from dfs.net.http import authorities, outgoing
from dfs.net.http.client import HttpClient
from dfs.net.http.forward_proxy import proxy_for
from dfs.runtime.real import RealEnv
from tests.cli.operators.receiver import receiving
from tests.support.certificates import make_certificate
from tests.support.forward_proxy import clear_proxy_variables, forward_proxy


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    folder = tmp_path_factory.mktemp("authority")
    make_certificate(folder / "chain", folder / "key")
    return folder / "chain"


@pytest.fixture
def tls(certificate, monkeypatch):
    clear_proxy_variables(monkeypatch)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_name("key"))
    return context


def post_blocking(url):
    return outgoing.request("POST", f"{url}/a", b"{}", {}, timeout_s=10, most_bytes=9)[0]


def post_as_bucket(url):
    parts = urlsplit(url)
    trusted = authorities.client_context if parts.scheme == "https" else None

    async def post():
        client = HttpClient(RealEnv("test"), parts.hostname, parts.port, trusted)
        headers = {"host": parts.netloc, "content-length": "2"}
        try:
            return (await client.exchange("POST", "/a", lambda: headers, b"{}", 9)).status
        finally:
            client.close()

    return trio.run(post)


@pytest.mark.parametrize("post", [post_blocking, post_as_bucket])
@pytest.mark.parametrize("is_secure", [False, True])
def test_requests_pass_a_proxy_that_needs_a_password(post, is_secure, tls, monkeypatch):
    with receiving(tls if is_secure else None) as receiver:
        with forward_proxy(monkeypatch) as methods:
            assert post(receiver.url) < 300
        assert methods == ["CONNECT" if is_secure else "POST"]
        path, headers, _ = receiver.next()
        assert path == "/a"
        if is_secure:
            assert "Proxy-Authorization" not in headers
            refusal = pytest.raises(OSError, match=r"the proxy [\d.:]+: it answers 407")
            with forward_proxy(monkeypatch, "ann:wrong"), refusal:
                post(receiver.url)
        with pytest.raises(OSError, match=r"the proxy [\d.:]+: .*refused"):
            post(receiver.url)


@pytest.mark.parametrize(
    ("exceptions", "host", "is_direct"),
    [
        ("", "id.example", False),
        ("", "127.0.0.1", True),
        ("a.example, *", "id.example", True),
        ("*.Corp.example", "id.corp.example", True),
        (".corp.example", "corp.example", True),
        ("corp.example", "notcorp.example", False),
        ('"a.example; id.example:443"\r', "id.example", True),
        ("id.example:8443", "id.example", False),
        ("192.0.2.0/24", "192.0.2.7", True),
        ("192.0.2.0/30", "192.0.2.7", False),
        ("2001:db8::/32", "[2001:db8::7]", True),
    ],
)
def test_exceptions_are_understood(exceptions, host, is_direct, monkeypatch):
    clear_proxy_variables(monkeypatch)
    monkeypatch.setenv("HTTPS_PROXY", "proxy.example:3128")
    monkeypatch.setenv("NO_PROXY", exceptions)
    assert (proxy_for("https", host, 443) is None) == is_direct


def test_an_unusable_proxy_is_named_without_its_password(monkeypatch):
    monkeypatch.setenv("no_proxy", "")
    monkeypatch.setenv("https_proxy", "socks5://ann:s3cret@proxy.example:1080")
    with pytest.raises(OSError, match="HTTPS_PROXY names no HTTP proxy") as caught:
        proxy_for("https", "id.example", 443)
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize("form", ["der", "utf-16", "utf-8-sig"])
def test_an_authority_may_be_saved_in_any_form(form, tls, certificate, tmp_path, monkeypatch):
    pem = certificate.read_text()
    saved = ssl.PEM_cert_to_DER_cert(pem) if form == "der" else f"# Büro\r\n{pem}".encode(form)
    (tmp_path / "ca").write_bytes(saved)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SSL_CERT_FILE", "~/ca")
    with receiving(tls) as receiver:
        assert post_blocking(receiver.url) < 300


def test_mail_trusts_a_private_authority_and_has_only_seven_bits(tls, monkeypatch):
    received = []

    class Relay:
        async def handle_DATA(self, server, session, envelope):
            received.append(envelope)
            return "250 OK"

    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    relay = Controller(Relay(), "127.0.0.1", port, tls_context=tls, enable_SMTPUTF8=False)
    server = MailServer(f"smtp://127.0.0.1:{port}", "Büro <dfs@example.org>", "")
    relay.start()
    try:
        assert mail.send(server, "ann@müller.example", "Grüße", "Größe\n", 0) == ""
        monkeypatch.delenv("SSL_CERT_FILE")
        assert "SSL_CERT_FILE" in mail.send(server, "ann@example.org", "a", "b", 0)
    finally:
        relay.stop()
    [envelope] = received
    assert envelope.rcpt_tos == ["ann@xn--mller-kva.example"]
    assert envelope.content.isascii()
    message = email.message_from_bytes(envelope.content, policy=email.policy.default)
    assert message.get_content().strip() == "Größe"
