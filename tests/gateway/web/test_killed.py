"""Two real gateways and a mount, and one gateway is killed in the middle of two uploads."""

import os
import random
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.local.driver import Local
from tests.support.web_script import Script

pytestmark = pytest.mark.mount

DATA = random.Random(1).randbytes(20 << 20)


@contextmanager
def another_gateway(local: Local) -> Iterator[tuple[subprocess.Popen[str], str]]:
    command = [sys.executable, "-m", "dfs.cli.main", "web", "run", "--listen", "127.0.0.1:0"]
    command += ["--config", str(local.root / "client.toml")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            yield process, next(line for line in process.stderr if "serving" in line).split("/")[-1]
        finally:
            process.kill()


@pytest.fixture
def local(tmp_path: Path) -> Iterator[Local]:
    made = Local(tmp_path)
    yield made
    made("down", "--force", "--purge", "--yes")


def test_an_upload_goes_on_through_another_gateway(local: Local) -> None:
    told = local.ok("up", "--web", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
    url, token = re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", told, re.MULTILINE)
    one = Script(url.removeprefix("http://"), {"Authorization": f"Bearer {token}"})
    folder = one.ask("GET", "me")[1]["home_folder_id"]
    path = one.ask("GET", f"files/{folder}")[1]["path"]
    home = local.mount / path.lstrip("/")
    assert one.ask("PUT", f"content{path}/old", b"first")[0] == 201
    with another_gateway(local) as (process, address):
        other = Script(address.strip(), one.headers)
        etag = other.ask("GET", f"files?path={path}/old")[1]["etag"]
        with (home / "old").open("ab") as file:
            file.write(b", second")
        assert other.ask("PUT", f"content{path}/old", b"x", **{"If-Match": etag})[0] == 412
        wish = {"file_name": "new", "file_size": len(DATA), "parent_folder_id": folder}
        plan = other.ask("POST", "files/upload/initiate", wish)[1]
        upload, size = f"files/upload/{plan['upload_id']}", plan["chunk_size"]
        pieces = [DATA[at : at + size] for at in range(0, len(DATA), size)]
        assert other.ask("PUT", f"{upload}/2", pieces[2])[0] == 204
        with other.begin(f"{upload}/0", pieces[0]), other.begin(f"content{path}/old", DATA):
            process.kill()
            process.wait()
    assert one.ask("GET", f"content{path}/old") == (200, b"first, second")
    assert one.ask("POST", f"{upload}/complete")[1]["code"] == "incomplete"
    assert one.ask("GET", upload)[1]["chunks_needed"] == [0, 1]
    assert [one.ask("PUT", f"{upload}/{index}", pieces[index])[0] for index in (1, 0)] == [204, 204]
    assert one.ask("POST", f"{upload}/complete")[1]["size"] == len(DATA)
    assert (home / "new").read_bytes() == DATA
    assert sorted(os.listdir(home)) == ["new", "old"]
