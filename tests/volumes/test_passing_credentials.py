"""Credentials that come and go, as with the volumes of Kubernetes, leave nothing at the leader."""

from pathlib import Path

import pytest

from dfs.messages.credentials import RevokeCredential
from master.state.volumes import credentials
from tests.support.sim_credentials import limited_client, make_credential
from tests.volumes.rig import LARGE, Rig, play, put


def test_the_leader_forgets_credentials_whose_records_are_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credentials, "RECORDS_MAX", 1)

    async def scenario(rig: Rig) -> None:
        for name in ("a", "b", "c", "d"):
            await make_credential(rig.cluster, rig.client, name, rig.ours)
            async with limited_client(rig.cluster, name) as client:
                await put(client, rig.ours, name.encode(), LARGE)
            await rig.client.cluster_call(RevokeCredential(name), may_last=True)
        leadership = rig.cluster.leadership()
        assert list(leadership.credentials._used_at) == ["c", "d"]
        assert list(leadership.credentials._shares) == ["c", "d"]
        assert len(leadership.access._holdings._reporters) <= 2

    play(tmp_path, scenario)
