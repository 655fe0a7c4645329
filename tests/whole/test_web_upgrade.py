"""Web gateways of 0.3.0 and of this release use each other's tokens, logins and links."""

from __future__ import annotations

import http.client
import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from tests.support.endpoints import free_port, listens
from tests.whole.earlier import Cluster, source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.xdist_group("release 0.3.0"),  # which is then built once
    pytest.mark.timeout(400),
    pytest.mark.skipif(os.getuid() != 0, reason="the account admin is made for root"),
]


def ask(host: str, method: str, path: str, token: str = "", body: object = None) -> tuple[int, Any]:
    data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
    headers = {"Authorization": f"Bearer {token}"} if token else {"Sec-Fetch-Site": "same-origin"}
    with closing(http.client.HTTPConnection(host)) as connection:
        connection.request(method, path, data, headers)
        answer = connection.getresponse()
        is_json = "json" in answer.headers.get("Content-Type", "")
        return answer.status, json.load(answer) if is_json else answer.read()


def test_old_and_new_gateways_serve_one_cluster(tmp_path: Path) -> None:
    cluster, port = Cluster(tmp_path), free_port()
    cluster.source = source_of("07e69c4f", tmp_path / "earlier")
    with ExitStack() as stack:
        stack.callback(cluster, "down", "--force", "--purge", "--yes")
        printed = cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--web")
        (old,), new = re.findall(r"DFS_WEB_URL='?http://([^'\s]+)", printed), f"127.0.0.1:{port}"
        (first,) = re.findall(r"DFS_WEB_TOKEN='?(\w+)", printed)
        file = ask(old, "PUT", "/api/v1/content/home/admin/a", first, b"data")[1]["file_id"]

        def made_on(host: str, maker: str) -> tuple[Any, str]:
            token = ask(host, "POST", "/api/v1/tokens", maker, {"name": "x"})[1]
            share = ask(host, "POST", f"/api/v1/files/{file}/share", maker, {"link": True})[1]
            return token, "/s/" + share["shares"][0]["url"].rpartition("/")[2] + "?download"

        def work(token: Any, link: str) -> set[int]:
            asked = (("/api/v1/me", token["token"]), (link, ""))
            return {ask(host, "GET", *one)[0] for host in (old, new) for one in asked}

        parent, old_link = made_on(old, first)
        old_child, _ = made_on(old, parent["token"])
        config = f"--config={cluster.root}/client.toml"
        command = [sys.executable, "-m", "dfs.cli.main", "web", "run", config, "--listen", new]
        gateway = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        stack.callback(gateway.wait)
        stack.callback(gateway.terminate)
        cluster.until(lambda: listens(port))

        child, link = made_on(new, parent["token"])
        assert work(parent, old_link) == work(child, link) == {200}
        assert ask(new, "DELETE", f"/api/v1/tokens/{parent['token_id']}", first)[0] == 204
        assert work(child, link) == {401, 404}
        assert work(old_child, old_link) == {200}  # nothing tells who has made these

        guesses = [ask(new, "POST", "/login", body=b"name=admin&password=no")[0] for _ in range(12)]
        assert guesses[:5] == [403] * 5
        assert 429 in guesses
        forbid = [*command[:4], "links", "forbid", config]
        refused = subprocess.run(forbid, capture_output=True, text=True, check=False)
        assert "once all nodes run 0.4.0" in refused.stderr
