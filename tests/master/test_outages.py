"""The leader counts each stall of a chunkserver's event loop once."""

import pytest

from dfs.messages.health import Evidence
from master.chunks.conditions import Condition


@pytest.mark.parametrize(
    ("stalled_s_by_time", "outages"),
    [
        pytest.param({1: 0, 2: 1, 3: 0}, 0, id="short stall"),
        pytest.param({1: 0, 5: 3, 6: 4, 7: 5}, 0, id="stall that has not ended"),
        pytest.param({1: 0, 5: 3, 6: 4, 7: 0}, 1, id="one stall"),
        pytest.param({1: 0, 5: 3, 12: 10, 13: 0}, 1, id="one stall with lost heartbeats"),
        pytest.param({1: 0, 7: 5, 8: 0, 14: 5, 15: 0}, 2, id="two stalls"),
        pytest.param({1: 0, 7: 5, 14: 6, 21: 6, 22: 0}, 3, id="no healthy heartbeat in between"),
    ],
)
def test_each_stall_counts_once(stalled_s_by_time, outages):
    condition = Condition()
    for now, stalled_s in stalled_s_by_time.items():
        condition.take(Evidence(disks=(), loop_stalled_s=stalled_s, slow_from_s=0.0), now)
    assert condition.outages.count(now=30.0) == outages
