"""The masters can tell for good which inodes were erased, so that devices purge their copies."""

import pytest

from dfs.client.shards.erasures import erased_among
from dfs.rules.levels import ERASED_INODES, HIGHEST
from master import upgrade
from master.state.erasure import records
from tests.erasure.rig import Site, play


@pytest.mark.parametrize("level", [ERASED_INODES - 1, HIGHEST])
def test_erased_inodes_are_known_after_the_erasure_has_closed(level, tmp_path, monkeypatch):
    monkeypatch.setattr(upgrade, "HIGHEST", level)

    async def scene(s: Site) -> None:
        erased, other = await s.write(b"/erased"), await s.write(b"/other")
        before = await erased_among(s.client, [erased, other])
        assert before.inodes == ()
        await s.erase(b"/erased")
        await s.until(lambda: not list(records.listed(s.tables)))
        after = await erased_among(s.client, [erased, other])
        if level < ERASED_INODES:
            assert (after, records.was_taken(s.tables, erased)) == (before, False)
        else:
            assert (after.inodes, after.mark != before.mark) == ((erased,), True)

    play(tmp_path, scene, chunkservers=1)
