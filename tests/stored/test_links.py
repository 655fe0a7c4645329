"""A link that 0.13.0 has stored gets a download limit."""

import pytest
import urllib3

from tests.stored.cluster import HOME, SERVERS, open_archive, web_api

pytestmark = [pytest.mark.mount, pytest.mark.timeout(600)]
RELEASE = "d2be394d"


@pytest.mark.long(covered_by=("test_versions.py", "gateway/web/test_link_terms.py"))
def test_the_limit_holds_and_survives_a_change_of_the_link(cluster):
    call = web_api(cluster.root, open_archive(cluster, RELEASE, *SERVERS, "--web"))
    file = call("GET", f"/files?path=/{HOME}/offer")
    (link,) = call("POST", f"/files/{file['file_id']}/share", json={"link": True})["shares"]
    assert link["url"].startswith("http://127.0.0.1:")
    limit = "web", "share", "limit", link["share_id"], "--max-downloads", 1

    def download():
        return urllib3.request("GET", f"{link['url']}?download")

    cluster.run(*limit)
    call("PATCH", f"/shares/{link['share_id']}", json={"expires_at": "2200-01-01T00:00:00Z"})
    assert download().data == b"second"
    assert download().status == 410
