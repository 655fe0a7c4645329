"""Each test runs with both engines. OpenSearch is `opensearch` on the PATH, or `DFS_OPENSEARCH`."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from dfs.errors import Failure
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.search.engine import Engine
from dfs.gateway.search.open_search import OpenSearch
from dfs.net.http import json_client
from tests.support.endpoints import free_port
from tests.waiting import until

PROGRAM = os.environ.get("DFS_OPENSEARCH") or shutil.which("opensearch")
ONE_SERVER = pytest.mark.xdist_group("tests/gateway/search")  # or each worker would start one
NOBODY = 65534  # it refuses to run as root


@pytest.fixture(scope="package")
def opensearch() -> Iterator[str]:
    if not PROGRAM:
        pytest.skip("OpenSearch is not installed")
    home, port = Path(PROGRAM).resolve().parents[1], free_port()
    (home / "plugins").mkdir(exist_ok=True)  # it needs one, and the package has no empty directory
    with tempfile.TemporaryDirectory() as work:
        shutil.copytree(home / "config", f"{work}/config")
        Path(f"{work}/config/jvm.options").write_text(
            _without_logs((home / "config/jvm.options").read_text(), home)
        )
        settings = {"path.data": f"{work}/data", "path.logs": f"{work}/logs", "http.port": port}
        settings |= {
            "discovery.type": "single-node",
            "http.max_content_length": "10mb",  # as small instances at Amazon
            "network.host": "127.0.0.1",
            "transport.port": free_port(),
        }
        settings |= {"cluster.routing.allocation.disk.threshold_enabled": "false"}
        environment = os.environ | {
            "OPENSEARCH_PATH_CONF": f"{work}/config",
            "OPENSEARCH_TMPDIR": work,
            "OPENSEARCH_JAVA_OPTS": "-XX:TieredStopAtLevel=1",  # optimizing would not pay off
        }
        if (java := Path(PROGRAM).parents[1] / "lib/jvm").exists():  # as conda-forge has it
            environment["OPENSEARCH_JAVA_HOME"] = str(java)
        user = {} if os.getuid() else {"user": NOBODY, "group": NOBODY}
        subprocess.run(["chown", "-R", str(user.get("user", os.getuid())), work], check=True)
        command = [
            str(home / "bin/opensearch"),
            *(f"-E{name}={value}" for name, value in settings.items()),
        ]
        with subprocess.Popen(command, env=environment, cwd=work, **user) as server:

            def answers() -> bool:
                assert server.poll() is None, "OpenSearch has ended"
                with suppress(Failure):
                    return (
                        json_client.ask("GET", f"http://127.0.0.1:{port}/_cluster/health")[0] == 200
                    )
                return False

            try:
                until(answers, 180)
                yield f"http://127.0.0.1:{port}"
            finally:
                server.terminate()


def _without_logs(options: str, home: Path) -> str:
    """Its own directory is not writable."""
    lines = (line for line in options.splitlines() if "logs/" not in line)
    return "\n".join(lines).replace("-javaagent:", f"-javaagent:{home}/")


@pytest.fixture(
    params=[
        "tantivy",
        pytest.param("opensearch", marks=[pytest.mark.long, pytest.mark.timeout(400), ONE_SERVER]),
    ]
)
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Engine:
    if request.param == "tantivy":
        (tmp_path / "index").mkdir()
        return Embedded(str(tmp_path / "index"))
    return OpenSearch(f"{request.getfixturevalue('opensearch')}/{tmp_path.name.lower()}")
