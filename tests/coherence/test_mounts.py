"""Three real mounts of one cluster behave as one file system, with several programs on each.

The last mount is that of a user other than root, where the machine lets that user open /dev/fuse.
"""

import ctypes
import mmap
import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from fuse.coherence.inodes import may_use_handles
from fuse.coherence.limits import sees_all_threads
from tests.coherence import ends, tables
from tests.coherence.access import PAGE
from tests.coherence.cluster import Cluster, Shape, running
from tests.coherence.history import CHANGES
from tests.coherence.mounts import as_user, why_nobody_cannot_mount
from tests.coherence.programs import Follower, Job, Limits, Program
from tests.coherence.run import main
from tests.coherence.scenes import SCENES, Places, Scene, on_log, on_table
from tests.coherence.tables import Table
from tests.waiting import pause, until

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]

BRIEFLY = Limits(turns=20)
FILE_BYTES = 16 * PAGE  # too large to be stored at the masters


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    shape = Shape(mounts=3, unprivileged=0 if why_nobody_cannot_mount() else 1)
    with running(shape, tmp_path_factory.mktemp("evidence")) as made:
        yield made


def check(cluster: Cluster, scene: Callable[[Places], Scene], limits: Limits = BRIEFLY) -> int:
    """Play a scene, which must have no violation. Returns the number of its changes."""
    outcome = cluster.play(scene, limits)
    if outcome.violations:
        cluster.save_logs()
    if outcome.is_stuck:
        cluster.mount_anew()  # for the other tests
    told = "\n".join(map(str, outcome.violations[:10]))
    assert not told, f"{len(outcome.violations)} violations; see {cluster.evidence}\n{told}"
    return sum(call.act in CHANGES for call in outcome.history.calls)


@pytest.mark.long_except("records", "watchers", "unlinked", "stores", "races", "renames")
@pytest.mark.parametrize("name", [name for name in SCENES if name != "crowd"])  # slow to lay out
def test_a_scene_has_no_violation(cluster: Cluster, name: str) -> None:
    assert check(cluster, SCENES[name]) >= BRIEFLY.turns / 2


@pytest.mark.long(covered_by="test_a_scene_has_no_violation")
@pytest.mark.parametrize("name", SCENES)
def test_a_scene_has_no_violation_in_many_turns(cluster: Cluster, name: str) -> None:
    assert check(cluster, SCENES[name], Limits(turns=500, seconds=30))


@pytest.mark.long(covered_by="test_a_scene_has_no_violation")
def test_no_update_under_a_lock_is_lost_while_others_write_and_read(cluster: Cluster) -> None:
    def scene(places: Places) -> Scene:
        table = Table([PAGE] * 64, counters=3)
        made = on_table(places, table, [], [])
        for number, place in enumerate(places):
            writing = {"how": "pwrite-rw", "records": table.share(number, len(places))}
            made.during += [
                *(Job(tables.counts, place, table=table, how="pwrite-rw") for _ in range(3)),
                Follower(tables.writes, place, table=table, pause_s=0.02, **writing),
                Follower(tables.displays, place, table=table),
            ]
        return made

    check(cluster, scene)


def test_busy_mappings_end_with_all_that_another_mount_wrote(cluster: Cluster) -> None:
    def scene(places: Places) -> Scene:
        table = Table([PAGE] * 32)
        made = on_table(places[:1], table, ["pwrite"], [])
        reading = {"table": table, "how": "mmap", "latest_share": 0}
        made.during += [Follower(tables.reads, place, **reading) for place in places[1:]]
        return made

    check(cluster, scene, Limits(turns=96))


@pytest.mark.long_except("write-3000000-3")
@pytest.mark.parametrize(("how", "size", "turns"), [("write", 3_000_000, 3), ("fcntl", 300, 40)])
def test_each_append_arrives_in_one_piece(
    cluster: Cluster, how: str, size: int, turns: int
) -> None:
    appender = {"how": how, "sizes": [size], "pause_s": 0.005}
    changes = check(cluster, lambda places: on_log(places, [appender]), Limits(turns=turns))
    assert changes == turns * len(cluster.mounts)


@pytest.mark.long(covered_by="test_a_scene_has_no_violation")
def test_a_pread_has_every_write_that_returned_before_it(cluster: Cluster) -> None:
    def scene(places: Places) -> Scene:
        return on_table(places[-2:], Table([1000] * 256), ["pwrite-rw"], ["pread"] * 3)

    check(cluster, scene, Limits(turns=100))


def in_step(cluster: Cluster, *works: Callable[..., None]) -> None:
    """Run two programs on a file of zeros: on two mounts, and then on two others.

    Each gets a function `meet`, which waits for the other's call of it.
    """

    def scene(places: Places, first: int) -> Scene:
        meet = multiprocessing.get_context("fork").Barrier(2, timeout=BRIEFLY.stuck_s * 2).wait
        jobs = [Job(work, places[first - n], meet=meet) for n, work in enumerate(works)]
        return Scene([Job(ends.creates, places[0], size=FILE_BYTES)], jobs)

    check(cluster, lambda places: scene(places, 0))  # the last mount has the second role,
    check(cluster, lambda places: scene(places, 2))  # and then the first


def test_a_mapping_of_a_removed_file_shows_another_mounts_write(cluster: Cluster) -> None:
    def writes(me: Program, meet: Callable) -> None:
        descriptor = os.open(me.file, os.O_WRONLY)
        os.pwrite(descriptor, b"old", 0)
        meet()
        me.file.unlink()
        meet()
        meet()
        os.pwrite(descriptor, b"new", 0)
        meet()

    def maps(me: Program, meet: Callable) -> None:
        descriptor = os.open(me.file, os.O_RDONLY)
        meet()
        meet()
        mapping = mmap.mmap(descriptor, 0, prot=mmap.PROT_READ)
        seen = [mapping[:3]]
        meet()
        meet()
        seen.append(mapping[:3])
        assert seen == [b"old", b"new"], seen

    in_step(cluster, writes, maps)


def test_a_dirty_page_does_not_keep_its_neighbour_old(cluster: Cluster) -> None:
    turns = range(1, 11)

    def stores(me: Program, meet: Callable) -> None:
        mapping, seen = mmap.mmap(os.open(me.file, os.O_RDWR), 0), []
        for turn in turns:
            seen.append(mapping[PAGE])
            mapping[0] = turn
            meet()
            meet()
            seen.append(mapping[PAGE])
        assert seen == [value for turn in turns for value in (turn - 1, turn)], seen
        assert mapping[0] == turns[-1]

    def writes(me: Program, meet: Callable) -> None:
        descriptor = os.open(me.file, os.O_WRONLY)
        for turn in turns:
            meet()
            os.pwrite(descriptor, bytes([turn]), PAGE)
            meet()

    in_step(cluster, stores, writes)


def test_a_first_store_shows_elsewhere_only_once_it_is_written_back(
    cluster: Cluster,
) -> None:
    """An exception of the guarantees: the kernel does not report stores."""

    def stores(me: Program, meet: Callable) -> None:
        meet()
        mapping = mmap.mmap(os.open(me.file, os.O_RDWR), 0)
        mapping[:3] = b"new"
        meet()
        meet()
        mapping.flush()
        meet()

    def reads(me: Program, meet: Callable) -> None:
        descriptor = os.open(me.file, os.O_RDONLY)
        os.pread(descriptor, 3, 0)  # so the other mount does not own the file
        meet()
        meet()
        seen = [os.pread(descriptor, 3, 0)]
        meet()
        meet()
        seen.append(os.pread(descriptor, 3, 0))
        assert seen == [bytes(3), b"new"], seen

    in_step(cluster, stores, reads)


def test_a_store_and_another_mounts_write_to_its_page_both_stay(cluster: Cluster) -> None:
    def stores(me: Program, meet: Callable) -> None:
        mapping = mmap.mmap(os.open(me.file, os.O_RDWR), 0)
        meet()
        meet()
        mapping[:3] = b"one"
        meet()
        meet()
        mapping.flush()
        assert mapping[:6] == b"onetwo", mapping[:6]

    def writes(me: Program, meet: Callable) -> None:
        descriptor = os.open(me.file, os.O_WRONLY)
        meet()
        os.pwrite(descriptor, bytes(1), 0)  # so the other mount does not own the file
        meet()
        meet()
        os.pwrite(descriptor, b"two", 3)
        meet()

    in_step(cluster, stores, writes)


def test_two_mounts_with_dirty_pages_truncate_at_once(cluster: Cluster) -> None:
    turns = range(1, 6)

    def truncates(me: Program, meet: Callable, at: int) -> None:
        libc = ctypes.CDLL(None, use_errno=True)  # os.ftruncate would repeat the call after EINTR
        descriptor, errors, stored = os.open(me.file, os.O_RDWR), [], []
        mapping = mmap.mmap(descriptor, 2 * PAGE)
        for turn in turns:
            assert mapping[at] == turn - 1
            meet()
            mapping[at] = turn
            meet()
            if libc.ftruncate(descriptor, ctypes.c_long(FILE_BYTES + 100 * turn + at)):
                errors.append(os.strerror(ctypes.get_errno()))
            mapping.flush()
            meet()
            stored.append(list(os.pread(descriptor, 2 * PAGE, 0)[::PAGE]))
            meet()
        assert not errors, errors
        assert stored == [[turn, turn] for turn in turns], stored

    def first(me: Program, meet: Callable) -> None:
        truncates(me, meet, 0)

    def second(me: Program, meet: Callable) -> None:
        truncates(me, meet, PAGE)

    in_step(cluster, first, second)


def test_with_late_sizes_reads_and_stat_are_exact_and_sendfile_follows(cluster: Cluster) -> None:
    writing, late = cluster.mounts[:2]
    usual, line = late.config.read_text(), b"line\n" * 300

    def mount_with(settings: str) -> None:
        late.end()
        late.config.write_text(settings)
        late.start()
        late.wait_ready()

    looks = (
        lambda file, end: os.fstat(file).st_size == end,
        lambda file, end: (late.path / "late").stat().st_size == end,
        lambda file, end: os.lseek(file, 0, os.SEEK_END) == end,
        lambda file, end: os.pread(file, 2 * len(line), end - len(line)) == line,
    )
    with ExitStack() as stack:
        stack.callback(mount_with, usual)
        mount_with(usual + '[mount]\nfollow_sizes = "late"\n')
        log = stack.enter_context((writing.path / "late").open("ab", buffering=0))
        file = stack.enter_context((late.path / "late").open("rb")).fileno()
        for look in looks * 10:
            for _ in range(4):  # the writer waits for the first one
                log.write(line)
            assert look(file, log.tell())
        for _ in range(4):
            log.write(line)
        copy = stack.enter_context(tempfile.TemporaryFile()).fileno()
        until(lambda: os.sendfile(copy, file, log.tell() - len(line), PAGE) == len(line))


@pytest.mark.long(covered_by="test_a_scene_has_no_violation")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("mounts", ["--csi", "--old=251c461a"])
def test_other_kinds_of_mounts_have_no_violation(mounts: str, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root has CSI mounts, and can build a release")
    assert main([mounts, "--minutes=0.3", f"--evidence={tmp_path / 'evidence'}"]) == 0


@pytest.mark.parametrize("number", [0, 2], ids=["root", "other-user"])
@pytest.mark.long_except("other-user")
def test_a_killed_mount_ends_although_its_barrier_waits_for_a_write(cluster, number):
    victim, name = cluster.mounts[number], f"killed-{number}"
    elsewhere = cluster.mounts[1].path / name
    elsewhere.write_bytes(bytes(FILE_BYTES))
    elsewhere.chmod(0o666)
    write = ["dd", "if=/dev/zero", f"of={victim.path / name}", "bs=1M", "count=2000"]

    def written_bytes():
        return int(Path(f"/proc/{writer.pid}/io").read_text().partition("wchar:")[2].split()[0])

    def is_buffer_full():
        before = written_bytes()
        pause(0.3)
        return written_bytes() == before

    def has_blocked_thread():
        with suppress(OSError):  # a thread has ended
            threads = Path(f"/proc/{victim.pid}/task").glob("*/stat")
            return any("(kernel notice) D" in thread.read_text() for thread in threads)

    with ExitStack() as stack:
        writer = subprocess.Popen(write, stderr=subprocess.DEVNULL, **as_user(victim.user))
        stack.callback(writer.kill)
        until(written_bytes)
        for server in cluster.servers("chunkserver"):
            os.kill(server["pid"], signal.SIGSTOP)
            stack.callback(os.kill, server["pid"], signal.SIGCONT)
        until(is_buffer_full)
        reader = subprocess.Popen(["stat", elsewhere], stdout=subprocess.DEVNULL)  # a recall
        stack.callback(reader.kill)
        until(has_blocked_thread, BRIEFLY.stuck_s)
        victim.signal(signal.SIGKILL)
        assert writer.wait(BRIEFLY.stuck_s) == 1
    victim.replace()
    reader.wait(BRIEFLY.stuck_s)
    elsewhere.unlink()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_the_list_of_sessions_marks_a_mount_in_a_pid_namespace(cluster: Cluster) -> None:
    place = cluster.base / "hidden"
    place.mkdir()
    words = ["unshare", "--pid", "--kill-child", "--mount-proc", sys.executable, "-m"]
    words += ["dfs.cli.main", "mount", "--foreground", f"--config={cluster.mounts[0].config}"]

    def marked() -> list[str]:
        lines = cluster.command("session", "list").splitlines()
        return [line for line in lines if "(pid namespace)" in line]

    with subprocess.Popen([*words, place], stderr=subprocess.DEVNULL) as mount:
        try:
            until(lambda: any(str(place) in line for line in marked()))
            assert len(marked()) == 1 or not sees_all_threads()
        finally:
            mount.kill()


def test_the_list_of_sessions_marks_the_mounts_that_lack_root(cluster: Cluster) -> None:
    def marked() -> list[bool]:
        lines = cluster.command("session", "list").splitlines()
        marks = [line for line in lines if "(not root)" in line]
        return [any(str(mount.path) in line for line in marks) for mount in cluster.mounts]

    expected = [mount.user is not None or not may_use_handles() for mount in cluster.mounts]
    until(lambda: marked() == expected)  # a heartbeat brings it
