"""What has been closed stays closed in snapshots after it has left the trash."""

import pytest

from dfs.client import snapshots
from dfs.client.trash import TrashCan
from dfs.messages.common import ROOT
from master.state.trash import fates
from master.tables import SETTINGS
from tests.access.rig import simulated
from tests.access.steps import reads
from tests.gateway.web.site import ANN, BOB


@pytest.mark.parametrize("closed", ["nothing", "file", "successor", "folder", "new folder"])
@simulated
async def test_a_purge_opens_nothing(rig, closed):
    ann, path = await rig.site.user(ANN), "/top/d/f"
    for folder in ("/top", "/top/d"):
        await rig.site.folder(ANN, folder)
    await rig.site.put(ANN, path, b"secret")
    await snapshots.create(rig.client, b"then")
    if closed == "successor":
        await ann.good("PUT", f"content{path}", b"later")
    if closed == "new folder":
        await rig.site.folder(ANN, "/top/d/new", 0o700)
        await rig.move(path, "/top/d/new/f")
    elif closed != "nothing":
        await rig.chmod("/top/d" if closed == "folder" else path, 0o700)
    await ann.good("DELETE", "content/top/d")
    await TrashCan(rig.client, ROOT).empty(None)
    await rig.age()
    assert await reads(rig, BOB, f"/.snapshots/then{path}") == (closed == "nothing")
    assert await reads(rig, ANN, f"/.snapshots/then{path}")
    for one in (await snapshots.listed(rig.client)).snapshots:
        await snapshots.remove(rig.client, one)
    await rig.age()
    tables = rig.site.scene.cluster.leading().tables
    assert not any(tables.scan(SETTINGS, fates.FATES, fates.WAITING + b"\xff"))
