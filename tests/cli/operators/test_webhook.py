"""What is sent to a webhook, and that no error tells its URL."""

import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs.cli.operators.webhook import parse
from dfs.errors import Failure
from tests.cli.operators.receiver import Receiver, receiving

SECRET = "/services/T0/B0/s3cret?token=s3cret"


@pytest.fixture
def receiver(monkeypatch: pytest.MonkeyPatch) -> Iterator[Receiver]:
    monkeypatch.setenv("no_proxy", "*")
    with receiving() as made:
        yield made


def refused(url: str) -> str:
    with pytest.raises(Failure) as caught:
        parse(url).post({"text": "x"}, 5)
    assert "s3cret" not in repr(parse(url)) + caught.value.message
    return caught.value.message


def test_a_document_arrives_as_json(receiver: Receiver) -> None:
    parse(receiver.url + SECRET).post({"text": "Größe"}, 5)
    path, headers, document = receiver.next()
    assert (path, document) == (SECRET, {"text": "Größe"})
    assert headers["Content-Type"] == "application/json"
    assert "Authorization" not in headers


def test_a_user_in_the_url_becomes_basic_access(receiver: Receiver) -> None:
    parse(receiver.url.replace("//", "//me:p%40ss@")).post({}, 5)
    assert receiver.next()[1]["Authorization"] == "Basic bWU6cEBzcw=="


@pytest.mark.parametrize(
    ("code", "text"),
    [(404, "404 Not Found"), (500, "500 Internal Server Error"), (302, "302 Found"), (799, "799")],
)
def test_a_refusal_is_told_without_the_url(receiver: Receiver, code: int, text: str) -> None:
    receiver.answers = [code]
    assert refused(receiver.url + SECRET) == f"{receiver.url}: answers {text}"
    receiver.next()
    assert receiver.requests.empty(), "a redirect was followed"


def test_a_receiver_that_is_not_there_is_told(receiver: Receiver) -> None:
    with socket.socket() as bound:  # nobody listens at it
        bound.bind(("127.0.0.1", 0))
        place = f"http://127.0.0.1:{bound.getsockname()[1]}"
        assert refused(place + SECRET) == f"{place}: Connection refused"


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_certificates_are_checked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("no_proxy", "*")
    key, chain = str(tmp_path / "key"), str(tmp_path / "chain")
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=x"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", chain]
    subprocess.run(command, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(chain, key)
    with receiving(tls) as receiver:
        told = refused(receiver.url + SECRET)
        assert told.startswith(f"{receiver.url}: its certificate is not accepted: self")
        monkeypatch.setenv("SSL_CERT_FILE", chain)
        parse(receiver.url + SECRET).post({"text": "x"}, 5)
        assert receiver.next()[0] == SECRET


def test_a_proxy_of_the_environment_is_used(
    receiver: Receiver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("no_proxy")
    monkeypatch.delenv("NO_PROXY", raising=False)
    monkeypatch.setenv("http_proxy", receiver.url)
    with socket.socket() as bound:  # nobody listens at it
        bound.bind(("127.0.0.1", 0))
        behind = f"http://127.0.0.1:{bound.getsockname()[1]}/hook"
        parse(behind).post({}, 5)
    assert receiver.next()[0] == behind


def test_plain_http_behind_https_is_told(receiver: Receiver) -> None:
    place = receiver.url.replace("http:", "https:")
    assert refused(place + SECRET).startswith(place)


@pytest.mark.parametrize(
    "url",
    [
        "",
        "x",
        "ftp://a/s3cret",
        "http://",
        "http:///s3cret",
        "https://a:x/s3cret",
        "http://a/s3 cret",
    ],
)
def test_what_is_no_url_is_refused_in_one_line(url: str) -> None:
    with pytest.raises(Failure, match="--notify takes a URL that begins with") as caught:
        parse(url)
    assert "s3" not in caught.value.message
