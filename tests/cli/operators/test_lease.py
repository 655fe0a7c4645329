"""`dfs lease`: on a real cluster, and how it is shown."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs.cli.operators.lease_tables import lease_report, leases_as_dict
from dfs.cli.operators.lock_tables import lock_report
from dfs.messages.locks import Lock, LockedFile, LockKind, LockOverview, SessionLock
from dfs.messages.sessions import FollowedFile, LeasedInode, LeaseOverview
from tests.cli.conftest import Dfs, running_cluster
from tests.support.idle_session import idle_client

FOUGHT = LeasedInode(17, b"/build", 2, (42, 43), 43, 812.4, 0.2, fought_over=True)
SHARED = LeasedInode(18, b"", 9, (42, 43), 0, 0.0, 12.0, fought_over=False)
TOLD = LeaseOverview(9, 1204, 310, 1, 5000, 0.0008, 0.0123, (FOUGHT,), (SHARED,))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """One of its own: clients also lease the names beside a directory, and only 100 are listed."""
    yield from running_cluster(tmp_path_factory.mktemp("cluster"), chunkservers=1)


def test_what_two_clients_share_is_listed(cluster: Path, dfs: Dfs) -> None:
    dfs.write(":/f", b"data")
    with (
        idle_client(cluster, dfs.path(":/f")) as (one, _),
        idle_client(cluster, dfs.path(":/f")) as (two, _),
    ):
        told = dfs.json("lease", "list", "-n", 100)
        assert told["leases"] >= 4
        shared = {each["path"]: each for each in told["shared"]}
        assert {one, two} <= set(shared[dfs.here]["sessions"])
        assert {one, two} <= set(shared[dfs.path(":/f")]["sessions"])
        assert any(dfs.path(":/f") in line for line in dfs.ok("lease", "list", "-n", 100))
        assert len(dfs.json("lease", "list", "-n", 1)["shared"]) == 1


def test_the_report() -> None:
    assert lease_report(TOLD) == [
        "1204 leases of 9 sessions; 310 inodes owned, 1 being changed",
        "5000 recalls so far, half of them within 0.8 ms, 99 of 100 within 12 ms",
        "",
        "clients want these of each other (recalls in the last minute)",
        "  recalls  sessions  inode  path                  held by",
        "      812         2     17  /build (fought over)  0x2a, 0x2b (owner)",
        "",
        "most clients share these",
        "  recalls  sessions  inode  path                  held by",
        "        0         9     18  ? (AWAITED for 12 s)  0x2a, 0x2b, 7 more",
    ]


def test_the_report_names_the_mounts_that_a_writer_waits_for() -> None:
    file = FollowedFile(19, b"/log", 70.2, "web1 pid 7 /mnt", 3, ("web2 pid 8 /mnt", "a\nb"))
    overview = replace(TOLD, wanted=(), shared=(), followed=(file,))
    assert lease_report(overview)[3:] == [
        "writers wait for mounts that have these files open (waits in the last minute)",
        "  waits  inode  path  writer           waits for",
        "     70     19  /log  web1 pid 7 /mnt  web2 pid 8 /mnt, a\\x0ab, 1 more",
        '  close the files there, or set follow_sizes = "late" under [mount] in their client.toml',
    ]
    assert leases_as_dict(overview)["followed"][0]["path"] == "/log"


def test_no_locks(dfs: Dfs) -> None:
    assert dfs.json("lease", "locks") == {"files": 0, "locked": []}
    assert dfs.ok("lease", "locks") == ["no file is locked"]


def test_the_report_of_locks() -> None:
    held = Lock(LockKind.RANGE, 1, True, 10, 20, pid=7), Lock(LockKind.WHOLE, 2, False)
    waits = Lock(LockKind.RANGE, 3, True, 15)
    having = SessionLock(42, held[0]), SessionLock(43, held[1])
    file = LockedFile(17, b"/db", having, (SessionLock(43, waits),))
    assert lock_report(LockOverview(2, (file,)), {42: "web1 pid 790 /srv/data"}) == [
        "file  lock                       bytes  pid  session  client",
        "/db   fcntl exclusive            10-19    7  0x2a     web1 pid 790 /srv/data",
        "/db   flock shared               all      ?  0x2b     ?",
        "/db   WAITS for fcntl exclusive  15-      ?  0x2b     ?",
        "… of 2 files with locks; see --limit",
    ]
