"""Reserved numbers, chunks and quota belong to one session, and serve once."""

import errno

from dfs.admin import volumes
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.metadata import CloseSession, Numbered, Submit, SubmitDone, TakeChunks, TakeInodes
from dfs.rules.chunk import bitmaps
from dfs.rules.namespace.queries import inode_record
from master.access.changes import ChangeRules
from master.state import queries, sessions
from master.state.volumes import reservations
from master.state.volumes.confinement import Confinement
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, Rig, case, outcome, put

ENDED = "is in error|it is ended"


async def reserved(raw) -> tuple[int, tuple[int, ...]]:
    taken = await raw.ask(TakeChunks(raw.number, 2))
    return taken.first_handle, tuple(replica.server for replica in taken.chains[0])


@case(
    (ChangeRules._checked_answered, "if not numbered.number or", "if True or"),
    (Confinement._use_inode_number, "self._inode_ranges = rest", "pass"),
    logs=ENDED,
)
async def test_an_inode_number_serves_its_own_session_once(rig: Rig):
    raw, other = await rig.raw(), await rig.raw(rig.theirs)
    mine = (await raw.ask(TakeInodes(raw.number, 2))).first
    foreign = (await other.ask(TakeInodes(other.number, 2))).first
    create = ops.Create(rig.ours, b"file", 0o644, False, ROOT)
    assert await raw.own(rig.ours)
    assert (await raw.done(create, mine)).inode == mine
    await raw.done(create, foreign, sequence=1)
    assert not rig.leases.table.owner(foreign)
    await raw.done(ops.Unlink(rig.ours, b"file", ROOT, listed=0))
    await rig.cluster.until_clean()
    assert await outcome(raw.done(create, mine)) == "NO_SESSION"
    await raw.open()
    assert await raw.own(rig.ours)
    assert await outcome(raw.done(create, foreign)) == "NO_SESSION"
    await other.ask(CloseSession(other.number))
    assert not reservations.inode_ranges(rig.tables, other.number)


@case(
    (Confinement._checked, "if numbered.at_ns or operation.first_handle", "if False"),
    (Confinement._use_chunk, " or chains != (reserved.servers,)", ""),
    (Confinement._use_chunk, "reservations.use_chunk(self._tables, reserved)", "pass"),
)
async def test_a_handle_serves_its_own_session_once_on_the_chosen_servers(rig: Rig):
    raw, other = await rig.raw(), await rig.raw(rig.theirs)
    file = await put(rig.client, rig.ours, b"file", b"")
    assert await raw.own(file)

    def allocate(handle: int, servers: tuple[int, ...]):
        return outcome(raw.done(ops.AllocateChunks(file, 0, 1, (), (servers,), 3, handle)))

    assert await allocate(*await reserved(other)) == "EINVAL"
    handle, servers = await reserved(raw)
    assert await allocate(handle, servers[:1]) == "EINVAL"
    assert await allocate(handle, servers) == "ok"
    await raw.done(ops.SetAttributes(file, ROOT, size_bytes=1))  # this frees the unwritten chunk
    assert queries.chunk_by_handle(rig.tables, handle) is None
    assert await allocate(handle, servers) == "EINVAL"


@case(
    (Confinement._with_own_bases, "replace(operation, old_handle=0)", "operation"),
    (Confinement._checked, "self._with_stored_counts(operation)", "operation"),
)
async def test_an_overlay_borrows_only_from_the_chunk_that_it_replaces(rig: Rig):
    raw = await rig.raw()
    file = await put(rig.client, rig.ours, b"file", LARGE)
    await take(rig.client, b"freezes")
    [foreign] = (await rig.client.chunk_map(rig.secret, 0, 1)).chunks
    [own] = (await rig.client.chunk_map(file, 0, 1)).chunks
    for base, borrowed in ((foreign, []), (own, [own.handle])):
        lent = ((base.handle, bitmaps.encode(1)),)
        operation = ops.ReplaceChunk(
            file, 0, own.handle, own.generation, *await reserved(raw), 3, 0, lent
        )
        [chunk] = (await raw.submit(operation)).chunks
        assert [one.base.handle for one in chunk.bases] == borrowed
    await raw.submit(ops.CommitWrite(file, 0, ROOT, blocks=(7, 0, 1)))
    assert inode_record(rig.tables, file).blocks == 1


@case(
    (Confinement._check_use, "quota_rules.check_answered(transaction, use)", "0"),
    (Confinement._check_use, "-= 1", "-= 0"),
)
async def test_answered_operations_fit_their_reservation_or_the_quota(rig: Rig):
    raw = await rig.raw()
    await raw.submit(ops.TakeRoom(rig.ours, files=2))
    await volumes.create(rig, b"/ours", files=1)
    first = (await raw.ask(TakeInodes(raw.number, 3))).first
    assert await raw.own(rig.ours)
    batch = tuple(
        Numbered(
            next(raw.sequences),
            ops.Create(rig.ours, b"%d" % number, 0o644, True, ROOT),
            (),
            number,
            raw.now_ns,
        )
        for number in range(first, first + 3)
    )
    answers = (await raw.ask(SubmitDone(raw.number, 1, batch))).answers
    assert [getattr(answer, "errno", 0) for answer in answers] == [0, 0, errno.EDQUOT]
    assert await outcome(raw.submit(ops.TakeRoom(rig.ours, bytes=2**62))) == "EDQUOT"


@case((sessions._first_stored, "end - first <= WINDOW", "True"))
async def test_a_gap_in_the_sequence_numbers_does_not_occupy_the_reaper(rig: Rig):
    raw = await rig.raw()
    await raw.ask(Submit(raw.number, 2**50, (Numbered(2**50, ops.TakeRoom(rig.ours, 1)),)))
    await raw.ask(CloseSession(raw.number))
    assert not queries.orphans(rig.tables, 1)
