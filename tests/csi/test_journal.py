"""What the journal of a mount keeps on the node's disk. The cluster is simulated."""

from __future__ import annotations

import pytest

from dfs.messages.common import ROOT
from dfs.namespace.records import Inode, key
from dfs.namespace.tables import INODES
from fuse.resuming.journal import Journal, segments
from fuse.resuming.state import Facts
from tests.simulation.cluster import Knobs
from tests.support.sim_packs import Packs, simulate


@pytest.mark.parametrize("has_key", [False, True])
def test_a_write_to_a_file_with_a_key_is_flushed_and_not_journalled(tmp_path, has_key):
    (directory := tmp_path / "journal").mkdir()

    async def scenario(p: Packs) -> None:
        if has_key:
            p.put_key("secret")
            await p.set_class((await p.create("secret", key="secret")).number)
        journal = Journal(p.client, directory, Facts(directory))
        file = await p.client.open_file(await p.write(b"f", b""), ROOT, write=True)
        await file.write(0, data := b"the secret")
        await journal.add(file.inode, 0, data, 0, appends=False)
        assert any(data in path.read_bytes() for path in directory.iterdir()) != has_key
        if has_key:
            assert Inode.size_of(p.tables.get(INODES, key(file.inode))) == len(data)
        await journal.settle_all()
        assert not segments(directory)
        await file.close()
        p.files[b"f"] = data

    simulate(tmp_path, 3, scenario, knobs=Knobs())
