"""Damaged replica files: no reader ever sees wrong bytes, zeros, or an error while one is good."""

import errno
import itertools
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dfs.layout import BLOCK_BYTES
from tests.crash.cluster import until
from tests.disks.rig import DAMAGES, Copy, Rig, flip_data, vanish
from tests.marks import always

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]

DATA = b"".join(b"%08d" % number for number in range(50_000))
MENDED_S = 60.0
NUMBERS = itertools.count(1)
EIO = os.strerror(errno.EIO)
UNDER_A_SERVER = ("flipped data", "zeroed data", "truncated", "vanished")


@pytest.fixture(scope="module")
def cluster_rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    made = Rig(tmp_path_factory.mktemp("damage"), failing_calls=False)
    made.up()
    yield made
    made.cluster.end()


@pytest.fixture
def rig(cluster_rig: Rig) -> Iterator[Rig]:
    """With a file of the test's own: damage is done to its replicas, and goes with them."""
    cluster_rig.path = cluster_rig.path.with_name(f"file-{next(NUMBERS)}")
    yield cluster_rig
    cluster_rig.path.unlink()


def write_three(rig: Rig) -> None:
    """The file, on three servers: one that a test before this restarted may have missed a write."""
    rig.write(DATA)
    until(lambda: rig.sound(3), "three sound replicas to begin with", MENDED_S)


def damage(copies: list[Copy], how: Callable[[Path], None]) -> None:
    for copy in copies:
        how(copy.path)


@pytest.mark.parametrize("kind", always(DAMAGES, "flipped data"))
def test_two_damaged_replicas_of_three_are_read_around(rig: Rig, kind: str) -> None:
    write_three(rig)
    bad = rig.copies()[:2]
    rig.restart([copy.member for copy in bad], lambda: damage(bad, DAMAGES[kind]))
    for _ in range(3):
        assert rig.read() == DATA
    assert rig.path.read_bytes() == DATA


@pytest.mark.parametrize("kind", always(UNDER_A_SERVER, "zeroed data"))
def test_damage_under_a_running_server_is_read_around(rig: Rig, kind: str) -> None:
    write_three(rig)
    damage(rig.copies()[:2], DAMAGES[kind])
    for _ in range(3):
        assert rig.read() == DATA


@pytest.mark.parametrize("kind", always(DAMAGES, "flipped headers"))
def test_writers_see_no_error_while_one_replica_is_good(rig: Rig, kind: str) -> None:
    write_three(rig)
    bad = rig.copies()[:2]
    rig.restart([copy.member for copy in bad], lambda: damage(bad, DAMAGES[kind]))
    descriptor = os.open(rig.path, os.O_RDWR)
    try:
        os.pwrite(descriptor, b"new!", BLOCK_BYTES + 5000)  # into the damaged block
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    due = DATA[: BLOCK_BYTES + 5000] + b"new!" + DATA[BLOCK_BYTES + 5004 :]
    assert rig.read() == due


@pytest.mark.parametrize("kind", always(DAMAGES, "flipped data"))
def test_a_damaged_replica_is_replaced(rig: Rig, kind: str) -> None:
    write_three(rig)
    bad = rig.copies()[:1]
    rig.restart([bad[0].member], lambda: damage(bad, DAMAGES[kind]))

    def replaced() -> bool:
        assert rig.read() == DATA
        return rig.sound(3)

    until(replaced, "the replica is whole again", MENDED_S)
    rig.restart(rig.cluster.chunkservers(), lambda: None)
    until(lambda: rig.sound(3), "the replica is whole after a restart, too", MENDED_S)


@pytest.mark.long(
    covered_by=("test_a_damaged_replica_is_replaced", "chunkserver/disk/test_store.py")
)
def test_a_damaged_block_is_kept_in_quarantine(rig: Rig) -> None:
    write_three(rig)
    bad = rig.copies()[:1]
    damage(bad, flip_data)

    def quarantined() -> bool:
        assert rig.read() == DATA
        return bool(rig.quarantined(bad[0]))

    until(quarantined, "the damaged block is set aside", MENDED_S)


def read_range(path: Path, offset: int, length_bytes: int) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)
        return os.pread(descriptor, length_bytes, offset)
    finally:
        os.close(descriptor)


def test_where_no_replica_is_good_that_range_alone_is_eio(rig: Rig) -> None:
    write_three(rig)
    copies = rig.copies()
    for copy in copies:  # a killed server would not be sure of what was written a moment ago
        rig.cluster.signal(copy.member, signal.SIGTERM)
    rig.restart([copy.member for copy in copies], lambda: damage(copies, flip_data))
    with pytest.raises(OSError, match=EIO):
        read_range(rig.path, BLOCK_BYTES, BLOCK_BYTES)
    assert read_range(rig.path, 0, BLOCK_BYTES) == DATA[:BLOCK_BYTES]
    rest = len(DATA) - 2 * BLOCK_BYTES
    assert read_range(rig.path, 2 * BLOCK_BYTES, rest) == DATA[2 * BLOCK_BYTES :]


def test_a_range_without_a_good_replica_can_be_written_anew(rig: Rig) -> None:
    write_three(rig)
    copies = rig.copies()
    rig.restart([copy.member for copy in copies], lambda: damage(copies, flip_data))
    descriptor = os.open(rig.path, os.O_WRONLY)
    try:
        os.pwrite(descriptor, DATA[BLOCK_BYTES : 2 * BLOCK_BYTES], BLOCK_BYTES)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    assert rig.read() == DATA


def test_a_file_all_of_whose_replicas_vanished_is_eio_and_never_zeros(rig: Rig) -> None:
    write_three(rig)
    copies = rig.copies()
    rig.restart([copy.member for copy in copies], lambda: damage(copies, vanish))
    with pytest.raises(OSError, match=EIO):
        rig.path.read_bytes()
