"""`dfs local up --web` prints a login and a token that work, and the gateway has metrics."""

import http.client
import json
import re
from contextlib import closing
from pathlib import Path

import pytest

from tests.local.driver import Local
from tests.metrics.scraping import Scrape
from tests.support.endpoints import asked

pytestmark = pytest.mark.mount


def test_the_first_login_and_token_work_and_stay_out_of_the_log(tmp_path: Path) -> None:
    local = Local(tmp_path)
    try:
        told = local.ok("up", "--web", "--masters", 1, "--chunkservers", 1)
        ((name, password),) = re.findall(r"log in as (\S+), first password (\w+)", told)
        url, token = re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", told, re.MULTILINE)
        with closing(http.client.HTTPConnection(url.removeprefix("http://"))) as connection:
            connection.request("GET", "/api/v1/me", headers={"Authorization": f"Bearer {token}"})
            me = json.load(connection.getresponse())
            assert (me["name"], me["uid"] > 0, bool(me["home_folder_id"])) == (name, True, True)
            connection.request(
                "POST", "/login", f"name={name}&password={password}", {"Origin": url}
            )
            assert connection.getresponse().status == 303
        with closing(http.client.HTTPConnection(url.removeprefix("http://"))) as connection:
            target = f"/api/v1/files/{me['home_folder_id']}/children/salaries"
            connection.request("PUT", target, b"x", {"Authorization": f"Bearer {token}"})
            assert connection.getresponse().status in (200, 201)
        rows = json.loads(local.ok("status", "--json"))["processes"]
        (metrics,) = [row["metrics"] for row in rows if row["role"] == "web"]
        assert [asked(metrics, path)[0] for path in ("/health", "/ready")] == [200, 200]
        text = asked(metrics, "/metrics")[1]
        assert ("PUT /api/v1/files/" in text, "salaries" in text) == (True, False)
        scrape = Scrape(text)
        assert scrape.value("dfs_web_requests_total", operation="POST /login", status="303") == 1
        assert scrape.value("dfs_web_request_seconds_total", operation="POST /login") > 0
        assert scrape.value("dfs_web_sent_bytes_total") > 0
        pid = local.pids()["web", 1]
    finally:
        local.ok("down")
    assert not Path(f"/proc/{pid}/fd/1").exists()
    assert (local.root / "web-login.json").stat().st_mode & 0o077 == 0
    log = (local.root / "logs" / "web-1.log").read_text()
    assert ("POST /login 303" in log, password in log, token in log) == (True, False, False)
