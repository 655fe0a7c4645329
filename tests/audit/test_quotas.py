"""Each change of a quota leaves one audit record."""

from dfs.admin import quota_trees
from dfs.layout import ROOT_INODE
from tests.support.audit_trail import records, turn_on
from tests.volumes.rig import Rig, case, mkdir


@case()
async def test_a_new_quota_leaves_one_record_like_any_later_change(rig: Rig):
    await mkdir(rig.client, ROOT_INODE, b"plain")
    await turn_on(rig.client)
    await quota_trees.set_quota(rig, b"/plain", 1000, 10)
    await quota_trees.set_quota(rig, b"/plain", 2000, None)
    await quota_trees.remove_quota(rig, b"/plain")
    assert [one.detail for one in await records(rig.client, actions=("quota",))] == [
        "10 files, 1000 bytes",
        "10 files, 2000 bytes",
        "0 files, 0 bytes",
    ]
