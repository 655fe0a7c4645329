"""The tokens and links of 0.3.0 work in this release."""

import http.client
import json
import os
import re
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from tests.support.upgrades import stop_and_upgrade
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


@pytest.mark.long(covered_by="stored/test_versions.py")
def test_old_tokens_and_links_go_on_and_can_be_revoked(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    cluster.source = source_of("07e69c4f", tmp_path / "earlier")
    with ExitStack() as stack:
        stack.callback(cluster, "down", "--force", "--purge", "--yes")
        printed = cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--web")
        (host,) = re.findall(r"DFS_WEB_URL='?http://([^'\s]+)", printed)
        (first,) = re.findall(r"DFS_WEB_TOKEN='?(\w+)", printed)
        file = ask(host, "PUT", "/api/v1/content/home/admin/a", first, b"data")[1]["file_id"]

        def made_with(maker: str) -> tuple[Any, str]:
            token = ask(host, "POST", "/api/v1/tokens", maker, {"name": "x"})[1]
            share = ask(host, "POST", f"/api/v1/files/{file}/share", maker, {"link": True})[1]
            return token, "/s/" + share["shares"][0]["url"].rpartition("/")[2] + "?download"

        def statuses(token: Any, link: str) -> tuple[int, int]:
            return ask(host, "GET", "/api/v1/me", token["token"])[0], ask(host, "GET", link)[0]

        parent, old_link = made_with(first)
        old_child, _ = made_with(parent["token"])

        stop_and_upgrade(cluster)
        assert ask(host, "GET", old_link) == (200, b"data")
        child, link = made_with(parent["token"])
        assert statuses(parent, old_link) == statuses(child, link) == (200, 200)
        assert ask(host, "DELETE", f"/api/v1/tokens/{parent['token_id']}", first)[0] == 204
        assert statuses(child, link) == (401, 404)
        assert statuses(old_child, old_link) == (200, 200)  # nothing tells who has made these
