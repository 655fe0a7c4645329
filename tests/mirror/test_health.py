"""What `dfs status` at a source says about the other site."""

import pytest

from dfs.admin.health import mirror_health
from dfs.messages.mirror import LinkReport, MirrorStatus, Role, Site


@pytest.mark.parametrize(
    ("report", "codes"),
    [
        ({}, []),
        ({"peer_role": Role.SOURCE}, ["MIRROR_SPLIT"]),
        ({"peer_role": Role.NONE}, ["MIRROR_STOPPED"]),
        ({"peer_role": None, "problem": "connection refused"}, ["MIRROR_STOPPED"]),
        ({"peer_problem": "no space"}, ["MIRROR_STOPPED"]),
        ({"peer_lag_s": 86_400}, ["MIRROR_BEHIND"]),
        ({"peer_is_paused": True}, ["MIRROR_PAUSED"]),
        ({"peer_lost_chunks": 1}, ["MIRROR_LOST_CHUNKS"]),
    ],
)
def test_a_source_reports_the_state_of_its_mirror(report, codes):
    link = LinkReport("other", **{"peer_role": Role.MIRROR} | report)
    status = MirrorStatus(Site(role=Role.SOURCE), now_ns=0, link=link)
    assert [finding.code for finding in mirror_health.of_site(status)] == codes
