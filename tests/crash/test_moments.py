"""What is left by a mount that was killed, and that the checks of it can fail."""

from pathlib import Path

import pytest

from tests.crash.cluster import Cluster
from tests.crash.model import Found, Seen
from tests.crash.moments import LINE, Moments, appended, replaced, unpacked, version


def files(**contents: bytes) -> Seen:
    return {name: Found(1, 1, data) for name, data in contents.items()}


MEMBERS = [("a", b"aa"), ("b", b"b" * 20_000), ("c", b"cc")]


@pytest.mark.parametrize(
    ("seen", "sound"),
    [
        ({}, True),
        (files(a=b"a"), True),
        (files(a=b"aa", b=b"bb", c=b""), True),  # a long file's data is told after later names
        (files(a=b"a", b=b""), False),
        (files(b=b"b"), False),
        (files(a=b"ax"), False),
    ],
)
def test_of_an_archive_the_first_members_are_there(seen: Seen, sound: bool) -> None:
    assert (not unpacked(seen, MEMBERS)) is sound


@pytest.mark.parametrize(
    ("seen", "done", "sound"),
    [
        ({}, 0, True),
        (files(file=version(4)), 5, True),
        (files(file=version(4), new=version(5)[:100]), 4, True),
        (files(file=version(4)), 6, False),
        (files(file=version(4)[:-1]), 0, False),
        (files(file=version(4), new=version(4)), 0, False),
    ],
)
def test_a_file_that_is_replaced_is_whole(seen: Seen, done: int, sound: bool) -> None:
    assert (not replaced(seen, done)) is sound


@pytest.mark.parametrize(
    ("lines", "done", "sound"), [((0, 1), 2, True), ((0, 1), 3, False), ((0, 2), 0, False)]
)
def test_a_log_has_its_first_lines(lines: tuple[int, ...], done: int, sound: bool) -> None:
    log = "".join(map(LINE.format, lines)).encode()
    assert (not appended(files(log=log), done)) is sound


@pytest.mark.long(covered_by=("test_crash.py", "leases/test_owned.py"))
@pytest.mark.mount
@pytest.mark.timeout(300)
def test_a_killed_mount_leaves_a_moment_that_it_went_through(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, mounts=3, chunkservers=3)
    try:
        cluster.up()
        moments = Moments(cluster, 7)
        for _ in range(3):  # an early kill leaves nothing to check
            assert not moments.run()
            if all(moments.left.values()):
                break
        assert all(moments.left.values()), moments.left
    finally:
        cluster.end()
