"""`scripts/bench/tiers.py` on a trace whose results can be worked out."""

import importlib
import sys

from dfs.messages.classes import UNLIMITED, Returns
from tests.house import ROOT

sys.path.append(str(ROOT / "scripts/bench"))
tiers = importlib.import_module("tiers")


def test_a_file_that_is_needed_again_for_ten_days() -> None:
    trace = tiers.Trace("made up", [100], [[0], *[[]] * 19, *[[0]] * 10], idle_days=())
    policies = None, tiers.FREE, Returns(), Returns(25, False), Returns(UNLIMITED, hot_bytes=200)
    shares = [tiers.replay(trace, 16, returns).cold_share for returns in policies]
    assert shares == [1.0, 0.1, 0.2, 0.4, 0.0]
