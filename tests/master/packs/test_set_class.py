"""Changing the class of files on a whole simulated cluster."""

import pytest

from dfs.client import classes
from dfs.errors import Failure
from dfs.files.replacing import FinalName, NewFile
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from tests.support.sim_packs import Packs, simulate, text

HOT = 1


def test_chunks_follow_the_class_of_their_file_and_so_does_its_replacement(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode, root = await p.write(b"f", text(1, 200_000)), p.client.root_inode
        await p.apply()
        with pytest.raises(Failure, match="no storage class"):
            await classes.set_class(p.client, inode, 99, ROOT)
        async with p.cluster.client("other") as other:
            assert (await other.attributes(inode)).storage_class == 0
            await classes.set_class(p.client, inode, HOT, ROOT)
            assert (await other.attributes(inode)).storage_class == HOT
        await p.until(lambda: not p.on_disks(of_packs=True))
        await p.check()

        async def choose() -> FinalName:
            return FinalName(b"f", await p.client.attributes(inode))

        files = Files(p.client.shared.env, p.client, ROOT)
        async with await NewFile.begin(files, root, 0o644, replaces=True) as new:
            await new.file.write(0, p.files[b"f"])
            await new.finish()
            await new.publish(choose)
        assert (await p.client.lookup(root, b"f")).storage_class == HOT
        await p.apply()
        assert not p.on_disks(of_packs=True)

    simulate(tmp_path, 3, scenario)


def test_a_failure_to_unpack_is_forgotten_when_the_chunk_may_stay_packed(
    tmp_path, expected_logs
) -> None:
    expected_logs("")

    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", text(1, 200_000))
        await p.apply()
        [pack], jobs = p.packs(), p.cluster.leadership().packs.jobs
        for server in p.servers(pack):
            p.damage(server, pack.body.handles[0], 100)
        await classes.set_class(p.client, inode, HOT, ROOT)
        await p.until(lambda: jobs.problem(HOT))
        await classes.set_class(p.client, inode, 0, ROOT)
        await p.until(lambda: not jobs.problem(HOT))
        await p.remove(b"f")

    simulate(tmp_path, 3, scenario)
