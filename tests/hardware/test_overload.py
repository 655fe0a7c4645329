"""Busy is not broken: sound disks under any load lose no copy, session or leader, and get no blame.

`DFS_OVERLOAD_S` is the duration of the overload in seconds. The other tests take a third of it.
"""

import os
import re
import time
from contextlib import contextmanager
from functools import partial

import pytest

from tests.hardware.programs import Programs, content, write_synced
from tests.waiting import pause, until

OVERLOAD_S = float(os.environ.get("DFS_OVERLOAD_S", "60"))
OTHERS_S = OVERLOAD_S / 3
GAUGING_S, GAUGING_PROGRAMS, PROGRAMS = 10, 24, 144
SMALL, LARGE, RECORD = 100 << 10, 2 << 20, 4 << 10
OF_A_REPAIR = "SERVER_DEAD chunkserver 1 |LACKS_COPIES|SETTLING"
# The kill may cut a chunk's first write. Its resync then raises the version before all have it.
OF_A_BROKEN_WRITE = "is yet to be resynced|has no replica of chunk|here, the request names"

pytestmark = [
    pytest.mark.long(
        covered_by=("simulation/test_sick_chunkservers.py", "simulation/test_sick_masters.py")
    ),
    pytest.mark.mount,
    pytest.mark.alone,
    pytest.mark.timeout(2 * OVERLOAD_S + 400),
]


def size_of(number):
    return SMALL if number % 64 else LARGE


def work(mount, number):
    """New files, with and without fsync, and appends to logs."""
    path = mount / f"file-{number}"
    if number % 2:
        write_synced(mount / f"log-{number % 200}", RECORD, "ab")
    elif number % 4:
        path.write_bytes(content(path, size_of(number)))
    else:
        write_synced(path, size_of(number))


def terms(cluster):
    return [master["status"]["term"] for master in cluster.status()["masters"]]


@contextmanager
def unharmed(cluster, *, repairs=False):
    """Yields a function that watches the status for some seconds."""
    known, first_terms, seen = cluster.findings(), terms(cluster), set()

    def watch(seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            seen.update(" ".join(found) for found in cluster.findings() if found not in known)
            pause(2)

    yield watch
    assert not [found for found in seen if not (repairs and re.search(OF_A_REPAIR, found))]
    assert terms(cluster) == first_terms
    logs = "".join(map(cluster.log, cluster.pids))
    complaints = re.findall(".*(?:WARNING|ERROR).*", logs)
    dead = re.escape(cluster.endpoint("c1")) + r"|chunkserver 1\b|" + OF_A_BROKEN_WRITE
    assert not [line for line in complaints if not (repairs and re.search(dead, line))]
    assert repairs or "copied to chunkserver" not in logs
    cluster.heal()
    cluster.remount()
    for path in cluster.mount.glob("file-*"):
        assert path.read_bytes() == content(path, size_of(int(path.name.removeprefix("file-"))))


def test_three_times_the_load_that_the_disks_can_carry(start_cluster):
    cluster = start_cluster(masters=3, chunkservers=4, modelled=("c", "m"))
    cluster.spin()
    (gauging := cluster.mount / "gauging").mkdir()
    with unharmed(cluster) as watch:
        with Programs(*[partial(work, gauging)] * GAUGING_PROGRAMS) as programs:
            pause(GAUGING_S)
        offered_per_s = 3 * sum(programs.completed) / GAUGING_S
        disk, pause_s = cluster.disks["c1"][0], PROGRAMS / offered_per_s
        before = disk.counters()
        with Programs(*[partial(work, cluster.mount)] * PROGRAMS, pause_s=pause_s) as programs:
            watch(OVERLOAD_S)
            busy = disk.counters().since(before).busy_us / 1e6 / OVERLOAD_S
            done_per_s = sum(programs.completed) / OVERLOAD_S
            programs.advance()
        assert busy > 0.5, "something else than the disks has set the limit"
        print(f"calls/s: {offered_per_s:.0f} offered, {done_per_s:.0f} done; disk {busy:.0%} busy")


def test_a_load_on_only_some_of_the_servers(start_cluster):
    cluster = start_cluster(chunkservers=6)
    names = [f"hot-{number}" for number in range(80)]
    for name in names:
        write_synced(cluster.mount / name, SMALL)
    holders = cluster.holders(*(f"/{name}" for name in names))
    hot = [name for name, on in zip(names, holders, strict=True) if "c1" in on and "c2" not in on]
    assert hot
    cluster.spin()

    def append(name, _):
        write_synced(cluster.mount / name, RECORD, "ab")

    with unharmed(cluster) as watch, Programs(*(partial(append, name) for name in hot)) as programs:
        watch(OTHERS_S)
        programs.advance()


@pytest.mark.parametrize("spinning", [1, 3])
def test_spinning_disks_among_fast_ones(start_cluster, spinning):
    cluster = start_cluster(chunkservers=5)
    for host in cluster.chunkservers[:spinning]:
        cluster.disks[host][0].spin()
    calls = [partial(work, cluster.mount)] * GAUGING_PROGRAMS
    with unharmed(cluster) as watch, Programs(*calls, pause_s=0.3) as programs:
        watch(OTHERS_S)
        programs.advance()


def test_a_repair_under_load(start_cluster):
    cluster = start_cluster({"masters": {"limits.repair_grace_s": 1}}, chunkservers=5)
    for number in range(60):
        write_synced(cluster.mount / f"old-{number}", SMALL if number % 6 else 48 << 20)
    cluster.remount()
    for disk in cluster.all_disks():
        disk.evict()
    cluster.spin()
    calls = [partial(work, cluster.mount)] * GAUGING_PROGRAMS
    with unharmed(cluster, repairs=True) as watch, Programs(*calls, pause_s=2) as programs:
        cluster.kill("c1")
        watch(OTHERS_S)
        until(lambda: watch(1) or "EMPTY_SERVER_DEAD" in dict(cluster.findings()), 300)
        programs.advance()
