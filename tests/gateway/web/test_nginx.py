"""The manual's configuration for nginx, in front of a real gateway."""

from __future__ import annotations

import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.local.driver import Local
from tests.support.certificates import make_certificate
from tests.support.endpoints import free_port, listens

MANUAL = Path(__file__).parents[3] / "docs/operate/web.md"
NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:{sys.prefix}/nginx/usr/sbin")
PASSWORD = "a long enough password"
AROUND = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi; access_log access.log;
    {example}
}}"""

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long,
    pytest.mark.skipif(not NGINX, reason="nginx is not installed"),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


def test_the_example_passes_logins_large_files_and_addresses(tmp_path: Path) -> None:
    local, front, back = Local(tmp_path), free_port(), free_port()
    certificate, key = tmp_path / "files.crt", tmp_path / "files.key"
    make_certificate(certificate, key)
    (example,) = re.findall(r"```nginx\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    for old, new in (
        ("listen 443", f"listen 127.0.0.1:{front}"),
        ("127.0.0.1:8080", f"127.0.0.1:{back}"),
        ("/etc/ssl/files.crt", certificate),
        ("/etc/ssl/files.key", key),
    ):
        assert old in example
        example = example.replace(old, str(new))
    (tmp_path / "nginx.conf").write_text(AROUND.format(example=example))
    dfs, config = [sys.executable, "-m", "dfs.cli.main"], f"--config={local.root}/client.toml"
    with ExitStack() as stack:
        stack.callback(local, "down", "--force", "--purge", "--yes")
        local.ok("up", "--masters", 1, "--chunkservers", 1)
        for command in (
            [*dfs, "web", "run", config, "--listen", f"127.0.0.1:{back}", "--proxy", "127.0.0.1"],
            [str(NGINX), "-p", str(tmp_path), "-c", "nginx.conf", "-e", "error.log"],
        ):
            process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
            stack.callback(process.wait)
            stack.callback(process.terminate)
        create = [*dfs, "user", "create", "ann", "--password-stdin", config]
        subprocess.run(create, input=PASSWORD, text=True, capture_output=True, check=True)
        local.until(lambda: listens(front) and listens(back))

        trust, origin = ssl.create_default_context(cafile=certificate), f"https://127.0.0.1:{front}"
        trust.check_hostname = False
        connection = http.client.HTTPSConnection("127.0.0.1", front, context=trust)
        stack.enter_context(closing(connection))
        headers = {"Origin": origin, "X-Forwarded-For": "192.0.2.1", "X-Forwarded-Host": "a.test"}

        def ask(method: str, path: str, body: bytes = b"") -> bytes:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            assert answer.status < 400, answer.read()
            if cookie := answer.headers["Set-Cookie"]:
                headers["Cookie"] = cookie.partition(";")[0]
            return answer.read()

        ask("POST", "/login", f"name=ann&password={PASSWORD}".encode())
        data = os.urandom(5 << 20)
        file = json.loads(ask("PUT", "/api/v1/content/home/ann/a%20%25.jpg", data))
        assert file["file_name"] == "a %.jpg"
        made = ask("POST", f"/api/v1/files/{file['file_id']}/share", b'{"link": true}')
        link = json.loads(made)["shares"][0]["url"]
        assert link.startswith(f"{origin}/s/")
        assert ask("GET", f"{link.removeprefix(origin)}?download") == data
        assert json.loads(ask("GET", "/api/v1/sessions"))["sessions"][0]["address"] == "127.0.0.1"
    assert link.rpartition("/")[2] not in (tmp_path / "access.log").read_text()
