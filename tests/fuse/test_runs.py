"""Runs of small writes on a real mount: when they happen, and that programs cannot tell."""

import fcntl
import os
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import trio

from dfs.messages.common import Credentials
from dfs.runtime.real import RealClock
from fuse.handlers.writes import Writes
from fuse.handlers.xattrs import CAPABILITY
from fuse.kernel import DROPS_WRITTEN_PAGES, is_at_least
from fuse.runs import STREAK, Runs
from tests.fuse.processes import MountProcess, mount_process
from tests.simulation.taps import Taps
from tests.support.fuse_handlers import Mount
from tests.support.kernel_cache import Trusting
from tests.support.syscalls import RWF_DSYNC, opened, pwrite_with

BLOCK = bytes(4096)


@pytest.fixture(scope="module")
def process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MountProcess]:
    base = tmp_path_factory.mktemp("runs")
    with mount_process(base / "mounted", base / "log", "tests.fuse.cluster_mount") as running:
        yield running


def scribble(path: Path, access: int, seed: int) -> None:
    """Streaks of small writes. Each is ended by another request, which has to see all of them."""
    chance, model = random.Random(seed), bytearray()

    def write(offset: int, size: int) -> None:
        data = model[offset : offset + size] = chance.randbytes(size)
        assert os.pwrite(file, data, offset) == size

    with opened(path, os.O_CREAT | access) as file:
        for turn in range(12):
            for _ in range(60):
                offset = chance.choice((len(model), chance.randint(0, len(model))))
                write(offset, chance.choice((1, 700, 4096)))
            if turn % 4 == 0:
                assert os.fstat(file).st_size == len(model)
            elif turn % 4 == 1:
                write(len(model), 1 << 20)
            elif turn % 4 == 2:
                del model[len(model) // 8 :]
                os.ftruncate(file, len(model))
            else:
                with opened(path, os.O_RDONLY | os.O_DIRECT) as reader:
                    assert os.read(reader, 2 * len(model)) == model


@pytest.mark.mount
@pytest.mark.parametrize("access", [os.O_WRONLY, os.O_RDWR])
def test_other_requests_see_what_runs_have_answered(process: MountProcess, access: int) -> None:
    before = process.order("runs")
    scribble(process.mountpoint / f"alone-{access}", access, 0)
    if access == os.O_RDWR or is_at_least(DROPS_WRITTEN_PAGES):
        assert process.order("runs") > before


@pytest.mark.mount
def test_programs_end_each_others_runs(process: MountProcess) -> None:
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda n: scribble(process.mountpoint / f"both-{n}", n, n), (1, 2)))


@pytest.mark.mount
@pytest.mark.parametrize("access", [os.O_WRONLY, os.O_RDWR])
def test_synced_writes_begin_no_run(process: MountProcess, access: int) -> None:
    before = process.order("runs")
    with opened(process.mountpoint / f"synced-{access}", os.O_CREAT | access) as file:
        for _ in range(2 * STREAK):
            os.write(file, BLOCK)
            os.fsync(file)
    assert process.order("runs") == before


@pytest.mark.mount
def test_flags_count_that_change_during_a_run(process: MountProcess) -> None:
    with opened(process.mountpoint / "flags", os.O_CREAT | os.O_WRONLY) as file:
        for _ in range(50):
            os.write(file, BLOCK)
        pwrite_with(RWF_DSYNC, file, BLOCK, 50 * len(BLOCK))
        assert process.order("synced")[-1] == 51 * len(BLOCK)
        before = process.order("runs")
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
        for _ in range(50):
            os.write(file, BLOCK)
        assert process.order("runs") == before


# -- without a kernel


async def is_client_asked(obstacle: str) -> bool:
    """Whether the mount asks its client for a run after a streak of writes."""
    mount, asked = Mount(Trusting(RealClock())), []
    operations, runs = mount.operations, mount.operations.writes.runs
    operations.pages._kernel_drops = True
    number, inode = await mount.create(b"f", os.O_RDWR if obstacle == "capability" else os.O_WRONLY)
    handle = operations.handles.get(number)
    handle.file.write_run = lambda *arguments: asked.append(arguments)
    flags = handle.flags | {"append": os.O_APPEND, "dsync": os.O_DSYNC}.get(obstacle, 0)
    for turn in range(STREAK - (obstacle == "few")):
        runs.requests += 1 + (obstacle == "requests between")
        runs.note(number + turn * (obstacle == "other handles"), handle, flags, Credentials(1, 1))
    operations.writes._sync = obstacle == "sync"
    if obstacle == "capability":
        await operations.setxattr(inode, CAPABILITY, b"any", mount.ctx)
    if obstacle == "mapping":
        mapped = await operations.open(inode, os.O_RDWR, mount.ctx)
        await operations.read(mapped.fh, 0, 4096)
    assert not runs.is_due or runs.answer(-1)
    return bool(asked)


# Each with the mutant that overlooks it.
OBSTACLES = {
    "few": (Runs.note, ">= STREAK", "> 0"),
    "requests between": (Runs.note, "if follows and", "if"),
    "other handles": (Runs.note, " and is_same", ""),
    "append": (Writes._is_plain, "os.O_APPEND", "0"),
    "dsync": (Writes._is_plain, "os.O_DSYNC", "0"),
    "sync": (Writes._is_plain, "self._sync", "False"),
    "mapping": (Writes._permits_run, "self._is_plain(handle, flags)", "True"),
    "capability": (Writes._permits_run, "self._xattrs.lacks_capability", "bool"),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_the_mount_permits_no_run(obstacle: str) -> None:
    assert not trio.run(is_client_asked, obstacle)
    with Taps() as taps:
        taps.edit(*OBSTACLES[obstacle])
        assert trio.run(is_client_asked, obstacle)
