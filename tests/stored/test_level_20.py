"""A cluster that the code of level 19 has made opens whole, and gets the rules of level 20."""

import errno

import pytest
import trio

from dfs import config
from dfs.client import open_client
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.runtime.real import RealEnv
from master.state.trash import LEAST_REMOVED_NS
from tests.stored.cluster import SERVERS, facts, fill
from tests.support.mounted_trash import until_kept
from tests.support.upgrades import stop_and_upgrade
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by=("audit/test_quotas.py", "master/state/test_trash.py")),
    pytest.mark.timeout(600),
]
AT_LEVEL_19 = "931cfc02"
REMOVED = b"this was in the trash\n" * 5000


def with_client(cluster, work, *arguments):
    async def main():
        settings = config.load(config.Client, str(cluster.root / "client.toml"))
        async with open_client(RealEnv("test"), settings, "test") as client:
            return await work(client, *arguments)

    return trio.run(main)


async def errno_of_chmod(client, inode, mode):
    """Names the file by its number, without opening it."""
    try:
        await client.set_attributes(SetAttributes(inode, ROOT, mode=mode))
    except Failure as failure:
        return failure.errno
    return 0


def records_of_new_quota(cluster, name):
    """Return the audit records of a new quota. A later record shows that the trail has them all."""
    (cluster.mount / name).mkdir()
    cluster.run("quota", "set", f"/{name}", "--files", 100)
    (cluster.mount / f"after-{name}").mkdir()
    cluster.until(lambda: f"/after-{name}" in cluster.run("audit", "show"))
    return cluster.run("audit", "show", "--json", "--action", "quota", "--path", f"/{name}")


def test_it_opens_whole_and_then_protects_the_trash_and_audits_a_quota_once(cluster, tmp_path):
    def stored():
        listings = cluster.json("quota", "list"), cluster.json("trash", "list", "/")
        return facts(mount / "old"), *listings

    mount, cluster.source = cluster.mount, source_of(AT_LEVEL_19, tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--mount", mount)
    assert cluster.json("status")["leader"]["level"] == 19
    cluster.run("audit", "on")
    assert len(records_of_new_quota(cluster, "old").splitlines()) == 2
    fill(mount / "old")
    (mount / "removed").write_bytes(REMOVED)
    (mount / "removed").chmod(0o640)
    cluster.run("sync", mount)
    inode = (mount / "removed").stat().st_ino
    until_kept(cluster, mount, LEAST_REMOVED_NS)
    (mount / "removed").unlink()
    before, trail = stored(), cluster.run("audit", "show", "--json")

    stop_and_upgrade(cluster)
    assert stored() == before
    assert cluster.run("audit", "show", "--json").startswith(trail)

    assert with_client(cluster, errno_of_chmod, inode, 0o666) == errno.ENOENT
    cluster.run("trash", "restore", "/removed")
    assert (mount / "removed").read_bytes() == REMOVED
    assert (mount / "removed").stat().st_mode & 0o777 == 0o640
    assert len(records_of_new_quota(cluster, "new").splitlines()) == 1
    cluster.run("audit", "verify")
    cluster.run("fsck", "--deep")
