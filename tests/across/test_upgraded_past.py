"""Snapshots and trash of a release without heirs are closed by what happens after the upgrade."""

import errno
import os
import subprocess
import time
from itertools import product

import pytest
import trio

from dfs import config
from dfs.client.shards.router import open_router
from dfs.client.trash import TrashCan
from dfs.errors import ignoring
from dfs.files.user_files import Files
from dfs.messages.common import ROOT, Credentials
from dfs.messages.trash import ShowLost
from dfs.rules.levels import CLOSED_PAST
from dfs.runtime.real import RealEnv
from tests.whole.earlier import Cluster, source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.getuid() != 0, reason="only root acts as other users"),
]

OWNER, OTHER = 1001, 1002
AGE_S = 20  # of a replaced file. The trash keeps it 24 times as long, which is enough for the test
SAVES = {
    "none": "true",
    "sed": "sed -i s/second/third/ f",
    "vim": "mv f f~; echo third >f; rm f~",
    "git": "rm f; echo third >f",
}
ENDS = {
    "open": "mv f g",
    "chmod": "chmod 600 f",
    "renamed": "mv f g; chmod 600 g",
    "hidden": "mkdir -m 700 private; mv f private",
    "removed": "chmod 600 f; rm f",
    "copied": "mv f ../volume/$FOLDER; chmod 600 ../volume/$FOLDER",
}
FOLDERS = {f"{save}-{end}": (save, end) for save, end in product(SAVES, ENDS)}
FIRST, SECOND = b"first\n" * 10_000, b"second\n"  # in the trash, and in the snapshot


class Users:
    def __init__(self, local):
        self.local, self.config = local, local.root / "client.toml"

    def dfs(self, *words):
        done = self.local.dfs("--config", self.config, *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def shell(self, uid, line, folder=""):
        who = {"user": uid, "group": uid, "extra_groups": [], "umask": 0o022}
        place = self.local.mount / folder
        return subprocess.run(["sh", "-ec", line], cwd=place, capture_output=True, **who)

    def in_snapshot(self, uid):
        """Return the folders whose file this user reads in the snapshot."""
        read = {one: self.shell(uid, f"cat .snapshots/then/{one}/f").stdout for one in FOLDERS}
        return [folder for folder, data in read.items() if data == SECOND]

    async def in_trash(self, uid):
        """Return the folders whose first version this user reads in the trash."""
        env, caller, found = RealEnv("user"), Credentials(uid, uid), []
        settings = config.load(config.Client, str(self.config))
        async with open_router(env, settings, "a user") as client:
            for folder in FOLDERS:
                versions = await TrashCan(client, ROOT).versions(f"/{folder}/f".encode())
                first = min((one.lost for one in versions), key=lambda lost: lost.lost_ns)
                holder = (await client.lookup(client.root_inode, folder.encode())).inode
                with ignoring(errno.EACCES, errno.ENOENT):
                    await client.cluster_call(ShowLost(holder, b"f", first.id, caller))
                    assert await Files(env, client, caller).read_all(first.inode) == FIRST
                    found.append(folder)
        return found

    def open_to(self, uid):
        return self.in_snapshot(uid), trio.run(self.in_trash, uid)


def make_past(users, scratch):
    users.dfs("volume", "create", "/volume", "--owner", f"{OWNER}:{OWNER}")
    (users.local.mount / "volume").chmod(0o755)
    for folder in FOLDERS:
        (users.local.mount / folder).mkdir(0o755)
        (file := users.local.mount / folder / "f").write_bytes(FIRST)
        for path in file, file.parent:
            os.chown(path, OWNER, OWNER)
    users.dfs("sync", users.local.mount)
    born = file.stat().st_ctime
    users.local.until(lambda: time.time() > born + AGE_S)
    (second := scratch / "second").write_bytes(SECOND)
    for folder in FOLDERS:
        users.dfs("put", second, f"/{folder}/f")
    users.dfs("snapshot", "create", "then")


@pytest.mark.long(covered_by="access/test_heirs.py")
def test_the_past_of_the_level_before_is_closed_and_whole_for_its_owner(tmp_path):
    local = Cluster(tmp_path)
    users, local.source = Users(local), source_of("d6973cec", tmp_path / "earlier")
    try:
        local.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
        make_past(users, tmp_path)
        local.ok("down")
        local.source = None
        local.ok("up")
        local.until(lambda: local.overview()["leader"]["level"] >= CLOSED_PAST)
        local.ok("down")  # so that the mount knows the level from its start
        local.ok("up")
        assert users.open_to(OTHER) == (list(FOLDERS),) * 2
        for folder, (save, end) in FOLDERS.items():
            done = users.shell(OWNER, f"FOLDER={folder}; {SAVES[save]}; {ENDS[end]}", folder)
            assert done.returncode == 0, done.stderr
        users.dfs("sync", local.mount)
        assert users.open_to(OTHER) == ([one for one in FOLDERS if one.endswith("-open")],) * 2
        assert users.open_to(OWNER) == (list(FOLDERS),) * 2
        users.dfs("fsck", "--deep")
    finally:
        local("down", "--force", "--purge", "--yes")
