"""The sync client in a bucket that keeps versions: only S3 changes those."""

import pytest

from dfs.gateway.s3.gateway import Gateway
from tests.access.rig import VERSIONED
from tests.drive.devices import reasons, with_drives
from tests.gateway.web.site import ANN
from tests.support.s3_keys import new_key

CHANGES = {
    "write": lambda device: device.write("d/k", b"changed"),
    "remove": lambda device: device.remove("d/k"),
    "rename": lambda device: device.move("d/k", "d/l"),
    "rename its folder": lambda device: device.move("d", "e"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_of_a_version_does_not_reach_the_cluster(tmp_path, change):
    async def work(drives):
        s3 = Gateway(drives.site.mount.env, drives.site.mount)
        ann = await new_key(s3, ANN.uid)
        await s3.parts.buckets.adopt("ann", drives.home, ANN.uid)
        await ann.ask("PUT", "/ann?versioning", VERSIONED)
        id_ = (await ann.ask("PUT", "/ann/d/k", b"first")).headers["x-amz-version-id"]
        device = await drives.device()
        await device.sync()
        CHANGES[change](device)
        device.write("other", b"travels")
        wanted = device.files()
        with drives.clock.fail_after(300):
            status = await device.run(once=True)
        if change == "remove":
            wanted["d/k"] = b"first"  # it comes back
        else:
            assert set(reasons(status).values()) == {"you may not do that at the cluster"}
        assert device.files() == wanted
        there = await drives.files()
        assert (there["d/k"], there.keys()) == (b"first", {"d/k", "other"})
        assert (await ann.ask("GET", f"/ann/d/k?versionId={id_}")).body == b"first"

    with_drives(tmp_path, work)
