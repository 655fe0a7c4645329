"""When a client permits a run of writes, within which limits, and what becomes of its data."""

import errno
import random
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.client.file.modification import ChangingFile
from dfs.client.file.runs import RUN_S
from dfs.config import ClientLimits
from dfs.errors import Failure, os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetQuota
from dfs.rules.namespace.flags import IMMUTABLE
from tests.client.scene import MIB, Scene, create, pattern, play
from tests.conftest import EVEN_BUGS, ExpectedLogs
from tests.simulation.run_twin import offer
from tests.simulation.taps import Taps

LIMITS = ClientLimits(
    write_behind_s=20.0, packet_bytes=64 << 10, dirty_bytes=MIB // 2, local_replicas=0
)
SIZE = 100_000
ONE = (0, b"x")
Case = Callable[[Scene, Client, OpenFile], Awaitable[None]]
CASES: list[Case] = []
MUTANTS: list[object] = []


def finds(*mutants: tuple[Callable[..., object], str, str]) -> Callable[[Case], Case]:
    """Register a case, and the edits of the source that must make it fail."""

    def register(case: Case) -> Case:
        CASES.append(case)
        MUTANTS.extend(pytest.param(case, edit, id=edit[1]) for edit in mutants)
        return case

    return register


@finds(
    (ChangingFile.write_run, "self.reader.written(slot, start, stop)", "pass"),
    (ChangingFile.write_run, "in pieces:", "in sorted(pieces):"),
)
async def all_read_what_was_answered(s: Scene, client: Client, file: OpenFile) -> None:
    chance, model = random.Random(1), bytearray(await file.read(0, MIB))
    for _ in range(4):
        writes = [(chance.randrange(len(model)), chance.randbytes(9000)) for _ in range(20)]
        await file.write(*ONE)
        await file.read(0, MIB)
        assert offer(file, *writes) == len(writes)
        for offset, data in writes:
            model[offset : offset + len(data)] = data
        assert (await client.attributes(file.inode)).size_bytes == len(model)
        assert await file.read(0, MIB) == model
        await file.flush()
        assert await file.read(0, MIB) == model
    assert await s.content(file) == model
    assert client.shared.dirty_budget.taken_bytes == 0


@finds((ChangingFile._run_limits, "min(RUN_S, shared.leases.left_s())", "RUN_S"))
async def a_run_ends_with_the_lease(s: Scene, client: Client, file: OpenFile) -> None:
    client.shared.env.clock.charge(client.shared.leases.left_s() - RUN_S / 4)
    assert offer(file, (0, b"a"), (0, b"b"), each_s=RUN_S / 2) == 1
    await s.clock.sleep(10)
    assert await file.read(0, 1) == b"a"


@finds(
    (ChangingFile._run_limits, "min(RUN_S,", "min(1,"),
    (ChangingFile.write_run, "now_ns(written_s)", "now_ns()"),
)
async def a_run_is_short_and_keeps_its_time(s: Scene, client: Client, file: OpenFile) -> None:
    began_ns = client.now_ns()
    assert offer(file, ONE, ONE, each_s=2 * RUN_S) == 1
    assert 0 < (await client.attributes(file.inode)).mtime_ns - began_ns < RUN_S * 1e9


@finds((ChangingFile._run_limits, "shared.dirty_budget.free_bytes", "1 << 30"))
async def a_run_stays_within_the_budget(s: Scene, client: Client, file: OpenFile) -> None:
    budget = client.shared.dirty_budget
    assert offer(file, *((n << 16, bytes(30_000)) for n in range(2, 30)))
    assert 0 <= budget.limit_bytes - budget.taken_bytes < 31_000


@finds((ChangingFile._simple_range, "self.tail_is_clean", "True"))
async def no_gap_where_others_have_written(s: Scene, client: Client, file: OpenFile) -> None:
    async with s.command() as other:
        theirs = await other.open_file(file.inode, ROOT, write=True)
        await theirs.write(*ONE)
        await theirs.close()
    assert not offer(file, ONE)
    await file.write(*ONE)
    assert offer(file, (SIZE, b"x"), (SIZE + 1, b"x"), (SIZE + 3, b"x")) == 2


@finds((ChangingFile._simple_range, "self.shared.sizes.is_needed(self.inode)", "False"))
async def no_growth_that_others_must_hear_of(s: Scene, client: Client, file: OpenFile) -> None:
    async with s._client("other", None, follows_sizes=True) as other:
        theirs = await other.open_file(file.inode, ROOT, write=False)
        await file.write(*ONE)
        assert offer(file, (SIZE - 1, b"x"), (SIZE, b"x")) == 1
        await theirs.close()


@finds((ChangingFile._simple_range, "or not end ", ""))
async def none_for_a_small_file(s: Scene, client: Client, file: OpenFile) -> None:
    small = await create(client, b"small")
    await small.write(*ONE)
    assert not offer(small, ONE)


@finds((ChangingFile._run_limits, "if row.quota:", "if False:"))
async def only_within_reserved_quota(s: Scene, client: Client, file: OpenFile) -> None:
    await client.perform(SetQuota(client.root_inode, 0, MIB // 2, 1, ROOT))
    counted = await create(client, b"counted")
    await counted.write(0, pattern(SIZE))
    appends = [(SIZE + at, bytes(4096)) for at in range(0, MIB // 4, 4096)]
    taken = offer(counted, *appends)
    assert 0 < taken < len(appends)
    _, reserved = client.shared.sessions.current.reserved[counted.inode]
    assert reserved >= SIZE + taken * 4096


@finds((ChangingFile._simple_range, "or row.flags ", ""))
async def none_for_an_immutable_file(s: Scene, client: Client, file: OpenFile) -> None:
    await client.set_attributes(SetAttributes(file.inode, ROOT, flags=IMMUTABLE))
    assert not offer(file, ONE)


@finds((ChangingFile._run_limits, "or row.mode & SET_ID_BITS ", ""))
async def none_with_set_id_bits(s: Scene, client: Client, file: OpenFile) -> None:
    await client.set_attributes(SetAttributes(file.inode, ROOT, mode=0o4755))
    await file.write(*ONE)
    assert not offer(file, ONE)


@finds((ChangingFile._run_limits, " or self.writes.is_paused", ""))
async def none_while_a_chmod_waits_for_writes(s: Scene, client: Client, file: OpenFile) -> None:
    await file.flush()  # a flush that allocates a chunk would prevent runs by itself
    await file.write(*ONE)
    assert offer(file, ONE)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.set_attributes, SetAttributes(file.inode, ROOT, mode=0o4755))
        while not file.state.writes.is_paused:
            await trio.lowlevel.checkpoint()
        assert not offer(file, ONE)


@finds(
    (ChangingFile.write_run, "if not shared", "if shared.leases.writes.hold(False) or not shared")
)
async def none_in_the_pause_for_a_snapshot(s: Scene, client: Client, file: OpenFile) -> None:
    client.shared.leases.writes.hold(True)
    assert not offer(file, ONE)


@finds((OpenFile.write_run, " or self._errors.fails_write", ""))
async def none_before_an_error_is_reported(s: Scene, client: Client, file: OpenFile) -> None:
    file.state.errors.add(os_failure(errno.EIO, "a packet"))
    assert not offer(file, ONE)
    with pytest.raises(Failure, match="a packet"):
        await file.write(*ONE)
    assert offer(file, ONE)


@finds(
    (OpenFile.write_run, "self._closed or ", ""), (OpenFile.write_run, "not self.writes or ", "")
)
async def none_without_a_handle_for_writing(s: Scene, client: Client, file: OpenFile) -> None:
    assert not offer(await client.open_file(file.inode, ROOT, write=False), ONE)
    await file.close()
    assert not offer(file, ONE)


@pytest.mark.parametrize("case", CASES)
def test_a_rule_holds(case: Case, tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount(limits=LIMITS) as client:
            file = await create(client, exclusive=True)
            await file.write(0, pattern(SIZE))
            assert offer(file, ONE)
            await case(s, client, file)

    play(tmp_path, main, masters=1)


@pytest.mark.long
@pytest.mark.parametrize(("case", "edit"), MUTANTS)
def test_a_mutant_is_found(case: Case, edit, tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(EVEN_BUGS)
    with Taps() as taps:
        taps.edit(*edit)
        with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
            test_a_rule_holds(case, tmp_path)
