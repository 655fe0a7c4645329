"""An open file gets a real lease also where its client could never own it."""

from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from dfs.volume_moves import steps
from dfs.volume_moves.copying import Progress
from dfs.volume_moves.incremental import IncrementalCopy
from tests.mirror import sites as mirror
from tests.mirror.rules.common import DATA, mirrored
from tests.shards import rig as shards
from tests.shards.moving import before
from tests.volumes import rig as volumes
from tests.volumes.rig import outcome, put


async def must_get_lease(client, file):
    await file.lease.until_held()
    assert client.shared.leases.held.has_lease(file.inode)


@volumes.case()
async def test_a_reading_credential_gets_a_lease_on_a_nameless_file(rig):
    inode = await put(rig.client, rig.ours, b"f", b"old")
    reader = await rig.honest(read_only=True)
    file = await reader.open_file(inode, ROOT, write=False)
    written = await rig.client.open_file(inode, ROOT, write=True)
    await rig.client.perform(Unlink(rig.ours, b"f", ROOT))
    await must_get_lease(reader, file)
    await written.write(0, b"new")
    assert not file.lease.is_held
    await must_get_lease(reader, file)
    assert await file.read(0, 3) == b"new"


def test_a_lease_at_a_mirror_ends_with_the_next_change(tmp_path, expected_logs):
    expected_logs("mirror|link|session")  # when the site begins to follow, and when it ends

    async def scene(sites):
        await mirrored(sites)
        async with sites.b.client() as client:
            inode = await mirror.inode_at(client, b"file")
            file = await client.open_file(inode, ROOT, write=False)
            await must_get_lease(client, file)
            async with sites.a.client() as source:
                written = await source.open_file(inode, ROOT, write=True)
                await written.write(0, b"new")
                await written.close()
            await sites.until(lambda: not file.lease.is_held)
            await must_get_lease(client, file)
            assert await file.read(0, 10) == b"new" + DATA[3:10]
            await file.close()

    mirror.play(tmp_path, scene)


@shards.case()
async def test_a_file_in_a_moving_volume_gets_a_lease_but_no_owner(rig):
    mount, inode = await rig.mount(), await put(rig.client, rig.roots[0], b"f")
    file = await mount.open_file(inode, ROOT, write=True)
    outcomes = []

    async def look():
        mount.shared.leases.held.drop(inode)
        await must_get_lease(mount, file)
        outcomes.append(await outcome(file.lease.own()))
        await file.close()

    with before(IncrementalCopy, "finish", look):
        await steps.move(await rig.command(), b"/v/0", 1, Progress(), force=True)
    assert outcomes == ["EROFS"]
