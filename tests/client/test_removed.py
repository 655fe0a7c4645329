"""Files that are removed before their data is written out."""

from pathlib import Path

from dfs.client.restore import Restore
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, Unlink
from tests.client.scene import Scene, create, play
from tests.support.sim_trash import until_kept

KIB = 1 << 10
DATA = b"data" * 10 * KIB


def test_a_file_that_is_removed_at_once_is_written_out_for_the_trash(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.command() as other:
            await until_kept(s.cluster, other)
            await (await create(client, b"first")).close()  # the leader makes that one
            file = await create(client)
            await file.write(0, DATA)
            await file.close()
            await client.read_directory(client.root_inode, 0, 10)
            await client.perform(Unlink(client.root_inode, b"file", ROOT))
            await Restore(other, ROOT).path(b"/file")
            assert await s.content(file) == DATA

    play(tmp_path, scene)


def test_a_removed_file_that_a_program_has_open_keeps_what_was_written(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            await (await create(client, b"first")).close()
            file = await create(client)
            reader = await client.open_file(file.inode, ROOT, write=False)
            await file.write(0, DATA)
            await file.close()
            await client.perform(Unlink(client.root_inode, b"file", ROOT))
            await client.flush_all()
            assert await reader.read(0, len(DATA)) == DATA
            assert s.is_open(reader)
            await reader.close()

    play(tmp_path, scene)


def test_a_removed_file_that_others_know_keeps_what_was_written(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.mount("other") as other:
            await (await create(client, b"first")).close()
            linked, opened = await create(client, b"a"), await create(client, b"b")
            await client.perform(MakeLink(linked.inode, client.root_inode, b"link", ROOT))
            reader = await other.open_file(opened.inode, ROOT, write=False)
            for file, name in (linked, b"a"), (opened, b"b"):
                await file.write(0, DATA)
                await file.close()
                await client.perform(Unlink(client.root_inode, name, ROOT))
            assert await reader.read(0, len(DATA)) == DATA
            assert await s.content(linked) == DATA
            await reader.close()

    play(tmp_path, scene)
