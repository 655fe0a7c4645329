"""`dfs local up --web` prints a login and a token that work."""

from __future__ import annotations

import http.client
import json
import re
from contextlib import closing
from pathlib import Path

import pytest

from tests.local.driver import Local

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
        pid = local.pids()["web", 1]
    finally:
        local.ok("down")
    assert not Path(f"/proc/{pid}/fd/1").exists()
    assert (local.root / "web-login.json").stat().st_mode & 0o077 == 0
    log = (local.root / "logs" / "web-1.log").read_text()
    assert ("POST /login 303" in log, password in log, token in log) == (True, False, False)
