"""The script that gives a chunkserver the zone of its node."""

import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from tests.house import ROOT

NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -config /dev/null"
CERTIFICATES = f"""
openssl req -x509 {NEW_KEY} -subj /CN=authority -keyout ca.key -out ca.crt \
    -addext basicConstraints=critical,CA:true
openssl req -x509 {NEW_KEY} -subj /CN=api -keyout key -out chain -CA ca.crt -CAkey ca.key \
    -addext subjectAltName=IP:127.0.0.1
"""


class Node(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"metadata": {"labels": {"zone": "a"}}}')


def test_an_authority_without_a_key_usage_is_trusted(tmp_path: Path) -> None:
    subprocess.run(["sh", "-ec", CERTIFICATES], cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "token").write_text("token")
    program = (ROOT / "packaging/helm/dfs/files/zone.py").read_text()
    program = program.replace('"/account"', repr(str(tmp_path)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "chain", tmp_path / "key")
    with HTTPServer(("127.0.0.1", 0), Node) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.handle_request, daemon=True).start()
        place = {"HOST": "127.0.0.1", "PORT": str(server.server_port)}
        variables = {f"KUBERNETES_SERVICE_{name}": value for name, value in place.items()}
        command = [sys.executable, "-c", program, "node", "zone"]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.stdout == 'zone = "a"\n', done.stderr
