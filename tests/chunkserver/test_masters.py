"""A server remembers its masters over restarts and broken files: which they are, and where."""

import errno
from collections.abc import Callable

import pytest

from chunkserver.control.masters import RememberedMasters
from dfs.errors import Code, Failure
from tests.conftest import ExpectedLogs
from tests.simulation.world import World

ADDRESSES = ("master-4:7000", "master-5:7000")


@pytest.fixture
def opened() -> Callable[[], RememberedMasters]:
    """A server's lineage as it is after a loss of power, on two disks."""
    world = World(1)
    for directory in ("/a", "/b"):
        world.env("node").disk.make_directory(directory)

    def open_again() -> RememberedMasters:
        world.crash("node")
        return RememberedMasters(world.env("node"), ("/a", "/b"))

    open_again.world = world  # type: ignore[attr-defined]
    return open_again


def test_the_first_group_needs_no_memory(opened: Callable[[], RememberedMasters]) -> None:
    masters = opened()
    masters.follow(0)
    assert (masters.lineage(), opened().lineage()) == (0, 0)


def test_a_group_that_was_replaced_is_refused_for_ever(
    opened: Callable[[], RememberedMasters], expected_logs: ExpectedLogs
) -> None:
    expected_logs("founded anew has taken over")
    opened().follow(17)
    again = opened()
    assert again.lineage() == 17
    again.follow(17)
    with pytest.raises(Failure, match="replaced") as caught:
        again.follow(0)
    assert caught.value.code is Code.CONFIG


def test_one_disk_is_enough_to_remember_and_none_is_not(
    opened: Callable[[], RememberedMasters], expected_logs: ExpectedLogs
) -> None:
    expected_logs("founded anew has taken over|cannot be written")
    masters = opened()
    media = opened.world.disk("node")  # type: ignore[attr-defined]
    media.fail("/a", 5, "write")
    media.fail("/b", 5, "write")
    masters = opened()
    with pytest.raises(Failure, match="no disk can remember") as caught:
        masters.follow(3)
    assert caught.value.code is Code.DISK
    media.repair()
    media.fail("/a", 5, "write")
    masters.follow(3)
    assert opened().lineage() == 3


def test_a_server_belongs_to_one_cluster_with_all_its_disks(
    opened: Callable[[], RememberedMasters],
) -> None:
    assert opened().born_ns() == 0
    opened().belong(7)
    world: World = opened.world  # type: ignore[attr-defined]
    world.env("node").disk.unlink("/a/cluster")  # a new disk
    masters = opened()
    assert masters.born_ns() == 7
    masters.belong(7)
    disk = world.env("node").disk
    assert disk.read_file("/a/cluster") == b"dfscluster 1 7\n"
    disk.write_file("/b/cluster", b"dfscluster 1 8\n")
    with pytest.raises(Failure, match="of different clusters"):
        masters.born_ns()


def test_what_was_told_is_read_again_from_whichever_disk_has_it() -> None:
    world = World(1)
    env = world.env("server")
    for directory in ("/a", "/b"):
        env.disk.make_directory(directory)
    RememberedMasters(env, ("/a", "/b")).remember_addresses(ADDRESSES)
    world.crash("server")
    disk = world.env("server").disk
    assert disk.read_file("/a/masters") == b"dfsmasters 1\nmaster-4:7000\nmaster-5:7000\n"
    disk.unlink("/a/masters")
    assert RememberedMasters(world.env("server"), ("/a", "/b")).addresses() == ADDRESSES


@pytest.mark.parametrize("content", [b"", b"dfsmasters 2\nx:1\n", b"garbage"])
def test_a_file_of_another_kind_is_as_none(content: bytes) -> None:
    env = World(1).env("server")
    env.disk.make_directory("/a")
    env.disk.write_file("/a/masters", content)
    assert RememberedMasters(env, ("/a",)).addresses() == ()


def test_a_file_that_cannot_be_read_is_reported_and_as_none(expected_logs: ExpectedLogs) -> None:
    expected_logs("/a/masters cannot be read")
    env = World(1).env("server")
    env.disk.make_directory("/a")
    env.disk.write_file("/a/masters", b"\xff\xff")
    assert RememberedMasters(env, ("/a",)).addresses() == ()


def test_a_lack_of_descriptors_does_not_make_a_server_forget_its_masters(
    opened: Callable[[], RememberedMasters], expected_logs: ExpectedLogs
) -> None:
    expected_logs("founded anew has taken over|Too many open files")
    opened().follow(17)
    opened().belong(7)
    masters = opened()
    media = opened.world.disk("node")  # type: ignore[attr-defined]
    media.fail("/", errno.EMFILE, "read")
    assert masters.addresses() == ()  # those of the configuration remain
    for ask in (masters.lineage, masters.born_ns):
        with pytest.raises(Failure, match="Too many open files"):
            ask()
    media.repair()
    assert masters.lineage() == 17
