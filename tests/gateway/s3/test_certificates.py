"""A gateway's certificate is replaced while it runs; SIGHUP tells whether it can be used."""

import signal
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from dfs.cli import main
from tests.gateway.s3.conftest import Site
from tests.log_lines import following, line_with
from tests.support.certificates import make_certificate

pytestmark = pytest.mark.mount


def test_a_new_certificate_is_used_and_a_bad_one_is_told(site: Site, tmp_path: Path) -> None:
    chain, key, log = tmp_path / "chain.pem", tmp_path / "key.pem", tmp_path / "log"
    make_certificate(chain, key)
    command = [sys.executable, "-m", "dfs.cli.main", "s3", "run", "--listen", "127.0.0.1:0"]
    command += ["--config", str(site.local.root / "client.toml")]
    command += ["--tls-cert", str(chain), "--tls-key", str(key)]
    with log.open("w") as output:
        gateway = subprocess.Popen(command, stderr=output)
    try:
        with following(log) as lines:
            host, _, port = line_with("serving https", lines).rpartition("/")[2].partition(":")
            first = ssl.get_server_certificate((host, int(port)))
            assert first == chain.read_text()
            chain.write_text("no certificate")
            gateway.send_signal(signal.SIGHUP)
            line_with(f"configuration not changed: the certificate in {chain}", lines)
            assert ssl.get_server_certificate((host, int(port))) == first
            make_certificate(chain, key)
            gateway.send_signal(signal.SIGHUP)
            line_with("configuration read again: nothing changed", lines)
            assert ssl.get_server_certificate((host, int(port))) == chain.read_text() != first
    finally:
        gateway.terminate()
        assert gateway.wait() == 0


def test_plain_http_on_the_network_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    words = ["s3", "run", "--listen", "0.0.0.0:9000", "--config", str(tmp_path / "missing.toml")]
    assert main.run(words) == 2
    assert "--tls-cert and --tls-key, or --trusted-proxy" in capsys.readouterr().err
