"""Every field that a credential can send is classified, and no value in its bounds does harm."""

import random
from typing import get_args

import pytest
from msgspec.structs import replace

from dfs.messages import operations as ops
from dfs.messages import roles
from dfs.messages.common import ROOT, Refused
from dfs.messages.credentials import CreateCredential, Credential, Role, Verifier
from dfs.messages.metadata import Numbered
from dfs.messages.rows import Wanted
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import Inode, key_number
from dfs.rules.namespace.tables import INODES
from master.access import fields
from master.credentials.admission import SESSION_FIELDS
from master.state import queries
from master.state.commands import (
    ApplyOperations,
    BeginSession,
    RaiseLevel,
    ReapOrphans,
    SetServer,
)
from master.state.old_levels import TENANTS
from master.state.quotas import quota_use
from master.state.volumes.reservations import ReserveChunks, ReserveInodes
from master.tables import CHUNKS
from tests.master.state import invariants
from tests.master.state.machine_driver import Driver
from tests.support.random_messages import OPERATIONS, RandomMessages
from tests.volumes.rig import Rig, case, outcome

LIMITED = 8


@case()
async def test_every_message_has_a_rule_and_every_field_a_kind(rig: Rig):
    leadership = rig.cluster.leadership()
    at_leader = roles.ALLOWED[Role.VOLUME].intersection(leadership._handlers)
    assert at_leader == set(leadership.access.rules) <= set(fields.FIELDS)
    refused = {ops.SetQuota, ops.InheritQuota, ops.MakeJunction, ops.RemoveJunction}
    refused |= {ops.SetBirthTimes, ops.ChargeDirectory}
    assert set(get_args(ops.Operation)) - set(fields.FIELDS) == refused
    for message, kinds in fields.FIELDS.items():
        assert sorted(kinds) == sorted(message.__struct_fields__), message
        sessions = [name for name, kind in kinds.items() if kind is fields.SESSION]
        assert set(sessions) <= set(SESSION_FIELDS), message


@case((fields.check, "_decoder(type(message)).decode(encode(message))", "pass"))
async def test_values_that_would_overflow_a_record_are_refused(rig: Rig):
    raw = await rig.raw()
    file = (await raw.submit(ops.Create(rig.ours, b"file", 0o644, True, ROOT))).inode
    for operation in (
        ops.SetContents(file, b"", 0, checksum(b""), ROOT, writes=2**64 - 1),
        ops.RemoveDirectory(rig.ours, b"file", ROOT, began_ns=2**63),
        ops.Create(rig.ours, b"file", 0o644, True, ROOT, nameless=True),
    ):
        assert await outcome(raw.submit(operation)) == "EINVAL"
    assert await outcome(raw.rows(Wanted(rig.ours, (b"n" * 600,)))) == "ENAMETOOLONG"


def volume_state() -> Driver:
    state = Driver()
    state.batch(RaiseLevel(TENANTS), SetServer(1, "server:1", ""))
    volume = state.directory(b"volume")
    state.done(ops.SetQuota(volume, 0, 0, 0, ROOT))
    credential = Credential("tenant", 1, Role.VOLUME, volume)
    answers = state.batch(
        SetVolume(volume, VolumeStep.BEGIN),
        SetVolume(volume, VolumeStep.FINISH),
        CreateCredential(credential, Verifier()),
        BeginSession(LIMITED, "tenant", credential),
    )
    assert not [one for one in answers if isinstance(one, Refused)]
    return state


def drawn(
    state: Driver, messages: RandomMessages, chance: random.Random, sequence: int
) -> Numbered:
    """Return an operation that the leader would let into the log."""
    kind, given = (
        chance.choice([*OPERATIONS, *[ops.CloneChunks, ops.SetAttributes, ops.AllocateChunks] * 2]),
        {},
    )
    if kind in (ops.AllocateChunks, ops.ReplaceChunk):
        handle = state.command(ReserveChunks(LIMITED, 1, ((1,),))).first
        given = {
            "handle": handle,
            "first_handle": handle,
            "servers": (1,),
            "replicas": ((1,),),
            "wanted": 1,
        }
    operation = messages.draw(kind, **given)
    if getattr(operation, "nameless", False):
        operation = replace(operation, name=b"")
    number = state.command(ReserveInodes(LIMITED, 1)).first if kind in ops.CREATING else 0
    return Numbered(sequence, operation, (), number, state.now_ns * (chance.random() < 0.7))


def run_operations(seed: int, batches: int) -> Driver:
    state, chance = volume_state(), random.Random(seed)
    for batch in range(batches):
        inodes = [key_number(at) for at, row in state.tables.scan(INODES) if Inode.links_of(row)]
        handles = [key_number(at) for at, _ in state.tables.scan(CHUNKS)]
        messages = RandomMessages(chance, {"inode": inodes[1:], "handle": handles})
        operations = tuple(drawn(state, messages, chance, 8 * batch + n + 1) for n in range(8))
        for numbered in operations:
            fields.check(numbered)
        state.command(ApplyOperations(LIMITED, 8 * batch + 1, operations, 1))
        if batch % 20 == 19:
            state.command(ReapOrphans(queries.orphans(state.tables, 100), 100))
    return state


@pytest.mark.seeds(0)
def test_no_operation_within_the_bounds_stops_a_master_or_damages_its_state(seed):
    tables = run_operations(seed, 400).tables
    invariants.check(tables)
    for at, row in tables.scan(INODES):  # a mirror stops at a row that it finds impossible
        if Inode.links_of(row):
            common = site_rows.common(key_number(at), row, with_access_time=True)
            site_rows.check(site_rows.position(INODES, at), common)


def test_summing_up_the_growth_of_quotas_gives_the_same_records(monkeypatch):
    summed = run_operations(1, 100).tables.copy()
    monkeypatch.setattr(quota_use, "is_deferring", lambda _: False)
    assert run_operations(1, 100).tables.copy() == summed
