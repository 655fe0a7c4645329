"""What generations of extents are for, and what lies behind a cut when an owner is gone."""

from pathlib import Path

import pytest

from dfs.errors import Failure
from dfs.messages.chunks import CutChunk
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.support.sim_leases import truncate

KIB = 1 << 10


def test_a_late_cut_takes_nothing_from_the_next_owner(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A truncate is answered, and the file released, before the replicas are cut."""
    expected_logs("server|session")

    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, pattern(200 * KIB))
            await file.sync()
            await truncate(one, file, 190 * KIB)  # the client learns where the file's chunk is
            await s.clock.sleep(1)
            await truncate(one, file, 50 * KIB)
            for server in s.servers:
                s.world.partition("one", server)
            again = await two.open_file(file.inode, ROOT, write=True)
            await again.write(50 * KIB, b"new")
            await again.sync()
            cuts = s.doors.count(CutChunk)
            s.world.heal()
            await s.clock.sleep(3)
            assert s.doors.count(CutChunk) > cuts
            assert await s.content(again) == pattern(50 * KIB) + b"new"
            await again.close()
            await file.close()

    play(tmp_path, scene)


def test_what_a_lost_owner_wrote_behind_its_cut_does_not_stand_in_a_gap(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("session|lost|silent")

    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, pattern(200 * KIB))
            await truncate(one, file, 50 * KIB)
            await file.sync()
            await s.clock.sleep(1)
            for master in s.masters:
                s.world.partition("one", master)
            await file.write(50 * KIB, b"lost")
            one.send_all()
            await s.clock.sleep(1)  # it is on its replicas, and not committed
            again = await two.open_file(file.inode, ROOT, write=True)
            await again.write(100 * KIB, b"new")
            await again.close()
            s.world.heal()
            assert await s.content(again) == pattern(50 * KIB) + bytes(50 * KIB) + b"new"

    play(tmp_path, scene, masters=1)


def test_what_an_earlier_session_lost_does_not_fail_a_write_behind_a_cut(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The next sync tells of the loss. The data has nothing to do with it."""
    expected_logs("session|lost|silent")

    async def scene(s: Scene) -> None:
        async with s.mount() as mount:
            file = await create(mount)
            await file.write(0, pattern(200 * KIB))
            await file.sync()
            await file.close()
            await mount.perform(MakeDirectory(mount.root_inode, b"kept", 0o755, ROOT))
            await mount.commit()
            for master in s.masters:
                s.world.partition("mount", master)
            await mount.perform(MakeDirectory(mount.root_inode, b"lost", 0o755, ROOT))
            await s.clock.sleep(25)
            s.world.heal()
            await s.clock.sleep(10)
            again = await mount.open_file(file.inode, ROOT, write=True)
            await truncate(mount, again, 50 * KIB)
            await again.write(50 * KIB, b"new")
            await again.flush()
            assert await s.content(again) == pattern(50 * KIB) + b"new"
            with pytest.raises(Failure):
                await mount.commit()
            await again.close()

    play(tmp_path, scene, masters=1)


def test_a_cut_of_a_chunk_that_is_gone_does_not_count_for_its_successor(tmp_path: Path) -> None:
    """Both are the first cut of the file's first chunk."""

    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, pattern(200 * KIB))
            await file.sync()
            await truncate(one, file, 50 * KIB)
            await s.clock.sleep(1)  # the replicas are cut, and the masters do not know
            again = await two.open_file(file.inode, ROOT, write=True)
            await truncate(two, again, 0)
            await again.close()
            again = await two.open_file(file.inode, ROOT, write=True)
            await again.write(0, b"small")
            await again.close()
            await file.write(0, pattern(200 * KIB, 1))
            await file.sync()
            await truncate(one, file, 30 * KIB)
            await file.write(60 * KIB, b"new")
            await file.flush()
            await file.close()
            assert await s.content(file) == pattern(30 * KIB, 1) + bytes(30 * KIB) + b"new"

    play(tmp_path, scene)
