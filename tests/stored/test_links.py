"""A link that 0.13.0 has stored gets a download limit, while that release's gateway still runs."""

import pytest
import urllib3

from dfs.upgrade.levels import GATEWAY_LIMITS
from tests.shards.real import Sharded
from tests.stored.cluster import HOME, SERVERS, unpack, web_api
from tests.whole.earlier import source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(600)]
RELEASE = "d2be394d"


@pytest.mark.long(covered_by=("whole/test_web_upgrade.py", "gateway/web/test_link_terms.py"))
def test_an_older_gateway_neither_evades_nor_drops_a_limit(tmp_path, request):
    cluster = Sharded(tmp_path)
    request.addfinalizer(lambda: cluster("down", "--force", "--purge", "--yes"))
    unpack(RELEASE, cluster.root)
    cluster.source = source_of(RELEASE, tmp_path / "earlier")
    call = web_api(cluster.root, cluster.ok("up", *SERVERS, "--web"))
    cluster.source = None
    file = call("GET", f"/files?path=/{HOME}/offer")
    (link,) = call("POST", f"/files/{file['file_id']}/share", json={"link": True})["shares"]
    assert link["url"].startswith("http://127.0.0.1:")
    limit = "web", "share", "limit", link["share_id"], "--max-downloads", 1

    def download():
        return urllib3.request("GET", f"{link['url']}?download")

    assert "needs dfs 0.19.0" in cluster.attempt(*limit).stderr
    for role in ("chunkserver", "master"):
        cluster.replace(role, 1, None)
    cluster.until(lambda: cluster.overview()["leader"]["level"] >= GATEWAY_LIMITS)
    assert download().data == b"second"
    cluster.run(*limit)
    call("PATCH", f"/shares/{link['share_id']}", json={"expires_at": "2200-01-01T00:00:00Z"})
    assert download().status == 404

    cluster.replace("web", 1, None)
    assert download().data == b"second"
    assert download().status == 410
