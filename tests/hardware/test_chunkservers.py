"""A real chunkserver falls ill under programs. It is named, avoided, and used again."""

import itertools
import signal

import pytest

from tests.hardware.links import JUMBO_MTU
from tests.hardware.programs import Programs, content, write_synced
from tests.waiting import until

pytestmark = [
    pytest.mark.long(covered_by="simulation/test_sick_chunkservers.py"),
    pytest.mark.mount,
    pytest.mark.timeout(600),
]

SICK, SIZE = "c2", 600_000


def has_found(cluster, code):
    return any(one == code and "chunkserver 2" in text for one, text in cluster.findings())


def stop_three_times(cluster):
    for _ in range(3):
        cluster.signal(SICK, signal.SIGSTOP)
        until(lambda: has_found(cluster, "SERVER_DEAD"), 60)
        cluster.signal(SICK, signal.SIGCONT)
        until(lambda: not has_found(cluster, "SERVER_DEAD"), 60)


def cut_without_arp_entry(cluster):
    """Every few seconds, connecting then fails with EHOSTUNREACH instead of a timeout."""
    cluster.links.cut(SICK, "client")
    cluster.links.flush_arp_cache("client")


FAULTS = {
    "slow disk": ("DISK_SLOW", lambda cluster: cluster.disks[SICK][0].spin(200)),
    "hung disk": ("STALLED", lambda cluster: cluster.disks[SICK][0].hang()),
    "slow link": ("SERVER_SUSPECT", lambda cluster: cluster.links.limit(SICK, 10)),
    "small frames": ("SERVER_SUSPECT", lambda cluster: cluster.links.drop_jumbo_frames(SICK)),
    "cut from a peer": ("SERVER_SUSPECT", lambda cluster: cluster.links.cut(SICK, "c1")),
    "cut from the client": ("SERVER_UNREACHED", lambda cluster: cluster.links.cut(SICK, "client")),
    "no route from the client": ("SERVER_UNREACHED", cut_without_arp_entry),
    "unsteady process": ("SERVER_SUSPECT", stop_three_times),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_sick_chunkserver_is_named_avoided_and_used_again(start_cluster, fault):
    code, harm = FAULTS[fault]
    cluster = start_cluster(chunkservers=4, modelled=(SICK,), mtu=JUMBO_MTU)
    numbers = itertools.count()

    def create(_=0):
        name = str(next(numbers))
        write_synced(cluster.mount / name, SIZE)
        return f"/{name}"

    def gets_new_chunks():
        return any(SICK in holders for holders in cluster.holders(*(create() for _ in range(6))))

    with Programs(create, pause_s=0.3) as programs:
        programs.advance(5)
        harm(cluster)
        until(lambda: has_found(cluster, code), 90)
        until(lambda: not gets_new_chunks(), 60)
        programs.advance(5)
        cluster.heal()
        until(lambda: cluster.is_safe() and not has_found(cluster, code), 180)
        until(gets_new_chunks, 60)
    cluster.remount()
    assert all(path.read_bytes() == content(path, SIZE) for path in cluster.mount.iterdir())
