"""TLS certificates for gateways under test."""

import subprocess
from pathlib import Path


def make_certificate(chain: Path, key: Path) -> None:
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=here"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*command, "-out", chain, "-keyout", key], check=True, capture_output=True)
