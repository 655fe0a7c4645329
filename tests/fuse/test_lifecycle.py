"""How mounts begin and end: stale mountpoints, signals, kill -9, and both commands."""

import errno
import json
import logging
import os
import re
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner

from dfs.cli import main
from dfs.config import Mount
from dfs.errors import Failure
from dfs.messages.common import Attributes
from dfs.runtime import Clock
from dfs.runtime.real import RealEnv
from fuse.callers.processes import identity_of
from fuse.coherence.invalidation import InvalidateInode, InvalidateName
from fuse.command import mount
from fuse.handlers.xattrs import MOUNT_NAME
from fuse.lifecycle import mountpoints
from fuse.lifecycle.mounting import Mounting, MountOptions, prepare_mountpoint
from fuse.unmounting import umount
from tests.conftest import ExpectedLogs
from tests.disks import rig
from tests.fuse.memory import MemoryClient
from tests.fuse.processes import MountProcess, is_mounted, mount_process, unmount
from tests.support.syscalls import opened, refused

pytestmark = pytest.mark.mount


@contextmanager
def held(path: Path) -> Iterator[int]:
    """A new open file, whose mount need not live as long."""
    descriptor = os.open(path, os.O_CREAT | os.O_RDWR)
    try:
        yield descriptor
    finally:
        with suppress(OSError):  # close(2) tells that the client is gone
            os.close(descriptor)


@pytest.fixture
def place(tmp_path: Path) -> Path:
    return tmp_path / "mounted"


@pytest.fixture
def running(place: Path, tmp_path: Path) -> Iterator[MountProcess]:
    with mount_process(place, tmp_path / "log") as process:
        yield process


def log_of(tmp_path: Path) -> str:
    return (tmp_path / "log").read_text()


def test_unmounting_ends_the_process_in_order(running: MountProcess, place: Path) -> None:
    (place / "f").write_bytes(b"1")
    unmount(place)
    code, said = running.wait_end()
    assert (code, said) == (0, "closed 1")
    assert not is_mounted(place)


def test_a_read_that_meets_the_unmount_does_not_skip_the_final_sync(
    place: Path, tmp_path: Path
) -> None:
    """The kernel fails such a read with ECONNABORTED, within a microsecond or so."""
    faults = tmp_path / "faults"
    within = "env", f"LD_PRELOAD={rig.build(tmp_path)}", f"DFS_FAULTS={faults}"
    with mount_process(place, tmp_path / "log", within=within) as running, held(place / "f"):
        faults.write_text(f"receive {errno.ECONNABORTED} /dev/fuse")
        with refused(errno.ECONNABORTED):
            os.mkdir(place / "d")
        assert running.wait_end() == (0, "closed 1")


def test_requests_stay_within_one_mib_where_pages_are_larger(place: Path, tmp_path: Path) -> None:
    """The kernel gets the limit in pages. Its own are smaller, so it sends a quarter of that."""
    source, library = Path(__file__).with_name("large_pages.c"), tmp_path / "large_pages.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    within = "env", f"LD_PRELOAD={os.environ.get('LD_PRELOAD', '')} {library}"
    with mount_process(place, tmp_path / "log", within=within):
        (place / "f").write_bytes(data := os.urandom(2 << 20))
        assert (place / "f").read_bytes() == data
    offsets = [int(at) for at in re.findall(r"at (\d+): written", (tmp_path / "log").read_text())]
    assert max(end - start for start, end in pairwise([*offsets, len(data)])) <= (1 << 20) // 4


def test_sigterm_unmounts_an_idle_mount(running: MountProcess, place: Path) -> None:
    (place / "f").write_bytes(b"1")
    running.signal(signal.SIGTERM)
    assert running.wait_end() == (0, "closed 1")
    assert not is_mounted(place)


def test_sigterm_closes_what_programs_have_open(
    running: MountProcess, place: Path, tmp_path: Path
) -> None:
    with held(place / "f") as file:
        os.write(file, b"not closed yet")
        running.signal(signal.SIGTERM)
        assert running.wait_end() == (0, "closed 1")
        with refused(errno.ENOTCONN, errno.ECONNABORTED):
            os.write(file, b"more")
    assert not is_mounted(place)
    assert "in use" in log_of(tmp_path)


def test_sigterm_flushes_dirty_mappings_first(
    running: MountProcess, place: Path, tmp_path: Path
) -> None:
    script = (
        "import mmap, os, sys\n"
        "f = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)\n"
        "os.ftruncate(f, 4096)\n"
        "m = mmap.mmap(f, 4096); m[:5] = b'dirty'\n"
        "print('ready', flush=True); sys.stdin.read()\n"
    )
    program = subprocess.Popen(
        [sys.executable, "-c", script, str(place / "f")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert program.stdout is not None
    assert program.stdout.readline() == "ready\n"
    running.signal(signal.SIGTERM)
    code, _ = running.wait_end()
    program.communicate("")
    assert code == 0
    assert "written b'dirty'" in log_of(tmp_path)  # the double logs the first bytes it is given


def test_a_killed_clients_mountpoint_can_be_mounted_again(place: Path, tmp_path: Path) -> None:
    with mount_process(place, tmp_path / "log") as first:
        (place / "f").touch()
        first.signal(signal.SIGKILL)
        assert first.wait_end()[0] == -signal.SIGKILL
        with refused(errno.ENOTCONN, errno.ECONNABORTED):
            os.listdir(place)
        with mount_process(place, tmp_path / "log"):
            assert os.listdir(place) == []
    assert "its client is gone" in log_of(tmp_path)
    assert not is_mounted(place)


def test_a_killed_clients_mountpoint_in_use_can_be_mounted_again(
    place: Path, tmp_path: Path
) -> None:
    with mount_process(place, tmp_path / "log") as first, held(place / "f"):
        first.signal(signal.SIGKILL)
        first.wait_end()
        with mount_process(place, tmp_path / "log"):
            (place / "g").write_bytes(b"2")
            assert os.listdir(place) == ["g"]


def test_the_mount_tells_of_its_process(running: MountProcess, place: Path) -> None:
    about = json.loads(os.getxattr(place, MOUNT_NAME))
    assert about.pop("born_ns") > 0
    assert about == {
        "snapshots": ".snapshots",
        **identity_of(running.pid).as_dict(),
        "cluster": "memory",
        "mountpoint": str(place),
        "sync": False,
        "unwritten": "",
    }
    assert MOUNT_NAME.decode() not in os.listxattr(place)


def test_a_live_mount_is_not_mounted_over(running: MountProcess, place: Path) -> None:
    with pytest.raises(Failure, match="mounted here already") as caught:
        prepare_mountpoint(str(place))
    assert caught.value.errno == errno.EBUSY


def test_what_is_no_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    for name, number in (("file", errno.ENOTDIR), ("missing", errno.ENOENT)):
        with pytest.raises(Failure, match=name) as caught:
            prepare_mountpoint(str(tmp_path / name))
        assert caught.value.errno == number


def test_a_directory_with_entries_is_warned_of(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("is not empty", required=True)
    (tmp_path / "entry").touch()
    prepare_mountpoint(str(tmp_path))


@pytest.mark.skipif(os.geteuid() != 0, reason="/sys/class/bdi is root's")
def test_read_ahead_is_raised(running: MountProcess, place: Path) -> None:
    mounted = mountpoints.mounted_at(str(place))
    assert mounted is not None
    path = Path(f"/sys/class/bdi/{mounted.device}/read_ahead_kb")
    assert path.read_text().strip() == "1024"


def test_the_state_of_all_tasks_can_be_asked_for(
    running: MountProcess, place: Path, tmp_path: Path
) -> None:
    os.setxattr(place, "fuse_stacktrace", b"")
    assert "task pyfuse-" in log_of(tmp_path)
    assert "memory_mount.py" in log_of(tmp_path)


# -- told to forget, by a mount within this process


class Gated(MemoryClient):
    """Answers a lookup of `slow` only once `gate` is open."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(clock)
        self.asked = trio.Event()
        self.gate = trio.Event()

    async def lookup(self, parent: int, name: bytes) -> Attributes:
        if name == b"slow":
            self.asked.set()
            await self.gate.wait()
        return await super().lookup(parent, name)


async def mount_here(
    place: Path, body: Callable[[Gated, Mounting, trio.Event], Awaitable[None]]
) -> None:
    """Mount in this very process; `body` must look at the mount from threads only."""
    env = RealEnv("test")
    client = Gated(env.clock)
    os.mkdir(place)
    config = Mount(stop_timeout_s=0.2)
    mounting = Mounting(env, client, config, MountOptions(str(place), "memory", False))
    ready, stop = trio.Event(), trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mounting.serve, stop, ready.set)
        await ready.wait()
        await body(client, mounting, stop)
        stop.set()


def test_the_kernel_takes_notices_of_what_it_knows_and_of_what_it_does_not(place: Path) -> None:
    async def body(client: Gated, mounting: Mounting, stop: trio.Event) -> None:
        def make() -> int:
            (place / "f").write_bytes(b"1")
            return (place / "f").stat().st_ino

        inode = await trio.to_thread.run_sync(make)
        for notice in (
            InvalidateInode(inode),
            InvalidateInode(inode, attributes_only=True),
            InvalidateInode(4711),
            InvalidateName(1, b"f"),
            InvalidateName(1, b"unknown"),
            InvalidateName(4711, b"f"),
        ):
            await mounting.kernel_cache.pages.submit(notice).wait()
        assert await trio.to_thread.run_sync((place / "f").read_bytes) == b"1"

    trio.run(mount_here, place, body)


def test_a_notice_of_a_directory_in_use_waits_without_holding_up_anything(place: Path) -> None:
    async def body(client: Gated, mounting: Mounting, stop: trio.Event) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, (place / "slow").exists)
            await client.asked.wait()
            done = mounting.kernel_cache.names.submit(InvalidateName(1, b"slow"))
            for _ in range(3):  # other requests are served meanwhile
                await trio.to_thread.run_sync(os.statvfs, place)
            assert not done.is_set()
            client.gate.set()
            await done.wait()

    trio.run(mount_here, place, body)


def test_a_name_is_looked_up_while_another_one_of_its_directory_is_waited_for(place: Path) -> None:
    """Else whoever waits for that other one's program cannot even be killed."""

    async def body(client: Gated, mounting: Mounting, stop: trio.Event) -> None:
        is_done = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, (place / "slow").exists)
            await client.asked.wait()
            with trio.move_on_after(20):
                await trio.to_thread.run_sync((place / "other").exists, abandon_on_cancel=True)
                is_done = True
            client.gate.set()
        assert is_done

    trio.run(mount_here, place, body)


def test_a_request_that_is_never_answered_does_not_keep_the_mount_from_ending(
    place: Path, expected_logs: ExpectedLogs
) -> None:
    """Nor does a notice that waits for that request's directory."""
    expected_logs("is in use")

    async def body(client: Gated, mounting: Mounting, stop: trio.Event) -> None:
        def look() -> None:
            with refused(errno.ENOTCONN, errno.ECONNABORTED, errno.EIO):
                (place / "slow").stat()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, look)
            await client.asked.wait()
            mounting.kernel_cache.names.submit(InvalidateName(1, b"slow"))
            stop.set()

    trio.run(mount_here, place, body)
    assert not is_mounted(place)


# -- commands


def test_umount_waits_for_the_process(running: MountProcess, place: Path) -> None:
    (place / "f").touch()
    ended = CliRunner().invoke(umount, [str(place)])
    assert (ended.exit_code, ended.output) == (0, "")
    assert not is_mounted(place)
    assert subprocess.run(
        ["ps", "-o", "stat=", "-p", str(running.pid)], capture_output=True, text=True, check=False
    ).stdout.strip()[:1] in ("", "Z")


@pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace needs root")
def test_umount_tells_that_another_mount_namespace_keeps_the_mount(
    running: MountProcess, place: Path
) -> None:
    with subprocess.Popen(
        ["unshare", "--mount", "--propagation", "private", "sh", "-c", "echo; read _"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as keeper:
        assert keeper.stdout is not None
        keeper.stdout.readline()
        command = [sys.executable, "-c", "from fuse.unmounting import umount; umount()", str(place)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as ending:
            assert ending.stderr is not None
            line = ending.stderr.readline()
            assert f"other mount namespaces still have it, those of sh ({keeper.pid})" in line
            assert not is_mounted(place)
            keeper.communicate()
            assert ending.wait(60) == 0


def test_umount_of_a_mount_in_use_is_one_clear_line(running: MountProcess, place: Path) -> None:
    with opened(place / "f", os.O_CREAT | os.O_RDWR):
        ended = CliRunner().invoke(umount, [str(place)])
    assert ended.exit_code == 1
    assert "is in use" in ended.output
    assert len(ended.output.splitlines()) == 1
    assert is_mounted(place)


def test_umount_lazily_takes_a_mount_in_use_out_of_sight(
    running: MountProcess, place: Path
) -> None:
    with opened(place / "f", os.O_CREAT | os.O_RDWR) as file:
        assert CliRunner().invoke(umount, ["--lazy", str(place)]).exit_code == 0
        assert not is_mounted(place)
        os.write(file, b"still served")
    assert running.wait_end()[0] == 0


def test_umount_cleans_up_after_a_killed_client(running: MountProcess, place: Path) -> None:
    running.signal(signal.SIGKILL)
    running.wait_end()
    assert CliRunner().invoke(umount, [str(place)]).exit_code == 0
    assert not is_mounted(place)


@pytest.mark.skipif(os.geteuid() != 0, reason="others need fusectl")
def test_umount_by_force_ends_a_mount_in_use(running: MountProcess, place: Path) -> None:
    with held(place / "f") as file:
        assert CliRunner().invoke(umount, ["--force", str(place)]).exit_code == 0
        assert not is_mounted(place)
        with refused(errno.ENOTCONN, errno.ECONNABORTED):
            os.write(file, b"x")
    assert running.wait_end()[0] == 0


def test_umount_follows_a_symlink(running: MountProcess, place: Path) -> None:
    link = place.with_name("link")
    link.symlink_to(place.name)
    assert CliRunner().invoke(umount, [f"{link}/"]).exit_code == 0
    assert not is_mounted(place)


def test_umount_of_nothing_is_one_clear_line(tmp_path: Path) -> None:
    ended = CliRunner().invoke(umount, [str(tmp_path)])
    assert ended.exit_code == 1
    assert "no dfs is mounted here" in ended.output


def test_mount_without_a_cluster_is_one_clear_line(tmp_path: Path) -> None:
    env = {"DFS_CONFIG": None, "XDG_DATA_HOME": str(tmp_path)}
    ended = CliRunner().invoke(mount, [str(tmp_path)], env=env)
    assert ended.exit_code == 2
    assert "--config FILE or DFS_CONFIG" in ended.output


def test_mount_without_a_name_is_of_the_cluster_that_is_kept_here(tmp_path: Path) -> None:
    """As with every other command. Here it goes no further than to that cluster's file."""
    (tmp_path / "dfs").mkdir()
    (tmp_path / "dfs" / "client.toml").write_text("masters = 3\n")
    env = {"DFS_CONFIG": None, "XDG_DATA_HOME": str(tmp_path)}
    ended = CliRunner().invoke(mount, [str(tmp_path)], env=env)
    assert ended.exit_code == 2
    assert f"{tmp_path}/dfs/client.toml" in ended.output


def test_a_cluster_is_not_mounted_over_its_own_files(tmp_path: Path) -> None:
    """Its servers would look for their data in the mount, which asks the servers."""
    (tmp_path / "root").mkdir()
    config = tmp_path / "root" / "client.toml"
    key = tmp_path / "root" / "key"
    key.write_text("00" * 32)
    config.write_text(f'cluster = "c"\nkey_file = "{key}"\nmasters = ["127.0.0.1:1"]\n')
    for directory in (tmp_path, tmp_path / "root"):
        ended = CliRunner().invoke(mount, [str(directory), "--config", str(config)])
        assert ended.exit_code == 2
        assert f"{directory} would hide {key}" in ended.output


def test_mount_with_a_wrong_configuration_is_one_clear_line(tmp_path: Path) -> None:
    (tmp_path / "client.toml").write_text("masters = 3\n")
    ended = CliRunner().invoke(mount, [str(tmp_path), "--config", str(tmp_path / "client.toml")])
    assert ended.exit_code == 2
    assert len(ended.output.splitlines()) == 1


def test_mount_leaves_a_mount_of_the_same_cluster_alone(
    running: MountProcess, place: Path, tmp_path: Path
) -> None:
    for cluster, code, words in (("memory", 0, "already"), ("other", 1, "the cluster memory")):
        config = tmp_path / f"{cluster}.toml"
        config.write_text(f'cluster = "{cluster}"\nkey_file = "k"\nmasters = ["127.0.0.1:1"]\n')
        ended = CliRunner().invoke(mount, [str(place), "--config", str(config)])
        assert (ended.exit_code, words in ended.output) == (code, True), ended.output


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts cannot be changed")
def test_a_mount_with_other_options_than_asked_for_is_an_error_that_says_so(
    running: MountProcess, place: Path, tmp_path: Path
) -> None:
    config = tmp_path / "client.toml"
    config.write_text('cluster = "memory"\nkey_file = "k"\nmasters = ["127.0.0.1:1"]\n')

    def ask(options: str) -> tuple[int, str]:
        ended = CliRunner().invoke(mount, [str(place), "--config", str(config), "-o", options])
        return ended.exit_code, ended.output

    told = f"dfs: {place}: mounted already, without ro; `-o remount,ro` changes that\n"
    assert ask("ro") == (1, told)
    assert ask("remount,ro") == (0, "")
    assert ask("ro")[0] == 0
    told = f"dfs: {place}: mounted already, without rw; `-o remount,rw` changes that\n"
    assert ask("defaults") == (1, told)


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts cannot be changed")
def test_a_remount_changes_what_it_names_and_nothing_else(running: MountProcess) -> None:
    place = str(running.mountpoint)

    def ask(options: str) -> tuple[int, frozenset[str]]:
        ended = CliRunner().invoke(mount, [place, "-o", f"remount,{options}"])
        mounted = mountpoints.mounted_at(place)
        assert mounted is not None
        return ended.exit_code, mounted.options & {"ro", "nosuid", "noexec", "noatime"}

    assert ask("nosuid,noexec") == (0, frozenset({"nosuid", "noexec"}))
    assert ask("ro") == (0, frozenset({"nosuid", "noexec", "ro"}))
    assert ask("rw,exec") == (0, frozenset({"nosuid"}))
    for of_the_process in ("sync", "noatime", "nodiratime"):
        assert ask(of_the_process) == (1, frozenset({"nosuid"}))
    assert ask("suid") == (0, frozenset())


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts cannot be changed")
def test_mount_8_can_remount(running: MountProcess, capsys: pytest.CaptureFixture[str]) -> None:
    """What `mount -o remount,ro DIR` runs: the mount table's source, and its options again."""
    place = str(running.mountpoint)
    shown = "relatime,remount,user_id=0,group_id=0,default_permissions,allow_other"
    for options in ("ro,noexec,nosuid", "rw,nosuid", "rw,allow_suid"):  # no noexec means exec
        assert main.run(["dfs#memory", place, "-o", f"{options},{shown}"]) == 0
        mounted = mountpoints.mounted_at(place)
        assert mounted is not None
        assert mounted.options & {"ro", "rw", "noexec", "nosuid"} == set(options.split(",")) - {
            "allow_suid"
        }
    with pytest.raises(SystemExit):  # the mount table does not tell the file
        main.run(["dfs#memory", place, "-o", "rw"])
    missing = os.path.abspath("dfs#memory")
    assert capsys.readouterr().err == f"dfs: {missing}: No such file or directory\n"


def test_mount_in_the_background_fails_in_one_line(tmp_path: Path) -> None:
    """Through the fork: the child's error reaches the user, and its exit code the caller."""
    (tmp_path / "key").write_text("0123456789abcdef0123456789abcdef")
    config = tmp_path / "client.toml"
    config.write_text('cluster = "c"\nkey_file = "key"\nmasters = ["127.0.0.1:1"]\n')
    (tmp_path / "file").touch()
    command = "from fuse.command import mount; mount()"
    arguments = ["--config", str(config), "--log-file", str(tmp_path / "log")]
    ended = subprocess.run(
        [sys.executable, "-c", command, str(tmp_path / "file"), *arguments],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert ended.returncode == 1
    assert ended.stderr.splitlines() == [f"dfs: {tmp_path}/file: Not a directory"]
    assert logging.getLogger("fuse").level == logging.NOTSET
