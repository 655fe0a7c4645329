"""Masters of an earlier release were killed under load: this one goes on from their logs."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from dfs.cli.exits import Exit
from dfs.config import Raft
from dfs.runtime.real import RealEnv
from master.raft.journal import StoreJournal
from master.raft.membership import applied_index
from master.store import Store
from tests.marks import always
from tests.shards.real import Sharded
from tests.stored.cluster import open_archive, unpack
from tests.stored.killed import MASTERS, ROUNDS, ROUNDS_A_STAGE, content
from tests.support.upgrades import masters_agree

COMMITS = ("a64cc6b", "07e69c4f", "d2be394d", "251c461a", "d6973cec")


@pytest.mark.parametrize("commit", COMMITS)
def test_the_masters_have_applied_different_parts_of_the_log(tmp_path: Path, commit: str) -> None:
    unpack(f"{commit}-killed", tmp_path)
    applied, unapplied = [], []
    for id in MASTERS:
        path = str(tmp_path / f"master-{id}/state.mdb")
        with closing(Store.open(RealEnv("test"), path, Raft())) as store:
            applied.append(applied_index(store))
            unapplied.append(StoreJournal(store).last_index - applied[-1])
    assert applied[2] < min(applied[:2])
    assert min(unapplied[:2]) > 0


@pytest.mark.mount
@pytest.mark.timeout(400)
@pytest.mark.parametrize("commit", always(COMMITS, "251c461a"))
def test_what_was_synced_is_there_and_the_masters_agree(cluster: Sharded, commit: str) -> None:
    open_archive(cluster, f"{commit}-killed", "--mount", cluster.mount)
    rounds = json.loads((cluster.root / ROUNDS).read_text())
    assert len(rounds) >= 2 * ROUNDS_A_STAGE
    for number in rounds:
        files = sorted((cluster.mount / str(number)).iterdir())
        assert [file.name for file in files] == ["file", "second name"]
        assert {(file.stat().st_mode & 0o777, file.stat().st_nlink) for file in files} == {
            (0o640, 2)
        }
        assert files[0].read_bytes() == content(number)
    (cluster.mount / "new").write_bytes(content(0))
    cluster.run("sync", cluster.mount)
    cluster.until(lambda: masters_agree(cluster))
    checked = cluster.attempt("fsck", "--deep")
    assert checked.returncode == Exit.OK, checked.stdout + checked.stderr
