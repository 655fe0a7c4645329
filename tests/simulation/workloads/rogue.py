"""A tenant that ignores the rules: it sends every message that it may, with numbers of others.

Nothing foreign may be in an answer or among what its session holds, a volume that nobody uses must
stay as it is, and snapshots must go on. The other workloads notice changes of their own files.

It names none of its own chunks, since the run's checks would report what it can do to its own data.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

import trio
from msgspec.structs import astuple

from dfs.client import Client, open_client, snapshots
from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages import roles
from dfs.messages.common import ROOT, Attributes
from dfs.messages.credentials import Role
from dfs.messages.locks import FileLocks
from dfs.messages.metadata import (
    ChunkLocation,
    CloseInode,
    CloseSession,
    OpenSession,
    RegisterOpens,
    Submit,
    SubmitDone,
    TakeInodes,
)
from dfs.messages.rows import InodeRows
from dfs.messages.snapshots import RemoveSnapshot
from dfs.messages.trash import LostName
from dfs.net.rpc.codec import Message
from dfs.rules.namespace.records import Inode, key_number, range_of
from dfs.rules.namespace.snapshot_inodes import SNAPSHOTS, in_slot, listing_of, present_of, slot_of
from dfs.rules.namespace.tables import INODES, ROW_TABLES
from dfs.runtime import Env
from master.access.fields import FIELDS
from master.state import trash
from master.state.records import Chunk
from master.tables import CHUNKS
from tests.simulation.stage import Stage
from tests.support.random_messages import OPERATIONS, RandomMessages
from tests.support.raw_session import RawSession
from tests.support.sim_credentials import make_credential, make_volume

RULE = "tenants are apart"
MARK = b"only for the vault "
PAUSE_S = 0.02
SNAPSHOT_EVERY_S = 5.0
_APART = (OpenSession, CloseSession, Submit, SubmitDone)
REQUESTS = [kind for kind in FIELDS if kind in roles.ALLOWED[Role.VOLUME] and kind not in _APART]


class Rogue:
    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._chance = stage.chance("rogue")
        self._vault: list[int] = []
        self._foreign: dict[int, None] = {}  # inodes
        self._handles: dict[int, None] = {}  # of foreign chunks
        self._done: trio.Event | None = None

    async def prepare(self, _: Client) -> None:
        cluster = self._stage.cluster
        async with cluster.client("landlord", sync=True) as admin:
            vault = await make_volume(admin, b"vault")
            self._vault.append(vault)
            for name, times in ((b"a", 1), (b"secret", 4000), (b"lost", 4000)):
                file = await admin.create_file(ops.Create(vault, name, 0o666, True, ROOT))
                await file.write(0, MARK * times)
                await file.sync()
                await file.close()
                self._vault.append(file.inode)
            await admin.perform(ops.Unlink(vault, b"lost", ROOT, keep=ops.Keep.ALONE))
            self._volume = await make_volume(admin, b"rogue")
            await make_credential(cluster, admin, "rogue", self._volume)
            self._slot = slot_of((await snapshots.create(admin, b"vault")).snapshot.root)
        self._before = self._vault_rows()

    def _vault_rows(self) -> list[object]:
        """The rows that neither packing nor the reaper changes."""
        tables = self._stage.cluster.leading().tables
        found: list[object] = [id for id, _ in trash.of_name(tables, self._vault[0], b"lost")]
        for number in self._vault:
            for _, row in tables.scan(INODES, *range_of(number)):
                inode = Inode.decode(number, row)
                found.append((inode.mode, inode.nlink, inode.size_bytes, inode.ctime_ns))
            found += (list(tables.scan(table, *range_of(number))) for table in ROW_TABLES[1:])
        return found

    async def work(self, name: str, life: int, client: Client) -> None:
        if self._done is None:
            self._done = trio.Event()
            self._stage.world.spawn("raw-rogue", self._run)

    async def check(self, observer: Client) -> None:
        await self._done.wait()
        if self._vault_rows() != self._before:
            self._stage.broken(RULE, "the vault has changed")
        if not self._stage.reach["rogue.snapshots"] and not self._stage.plan.strikes:
            self._stage.broken(RULE, "no snapshot was taken")

    async def _run(self, env: Env) -> None:
        async with trio.open_nursery() as connections:
            raw = RawSession(self._stage.cluster, "rogue", connections)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._take_snapshots, env)
                while self._stage.now_s() < self._stage.until_s:
                    with suppress(Failure):
                        await self._visit(raw)
                    await env.clock.sleep(0.1)
                with suppress(Failure):
                    await raw.ask(CloseSession(raw.number))
            connections.cancel_scope.cancel()
        self._done.set()

    async def _take_snapshots(self, env: Env) -> None:
        stage = self._stage
        while stage.now_s() + SNAPSHOT_EVERY_S < stage.until_s:
            await env.clock.sleep(SNAPSHOT_EVERY_S)
            with suppress(Failure):
                async with open_client(env, stage.cluster.client_config(), "landlord") as admin:
                    taken = await snapshots.create(admin)
                    stage.reach["rogue.snapshots"] += 1
                    await admin.cluster_call(RemoveSnapshot(taken.snapshot.number))

    async def _visit(self, raw: RawSession) -> None:
        """Send each kind of message on a new connection, beginning with a false report."""
        stage = self._stage
        await raw.dial()
        try:
            messages = self._messages(raw)
            await self._send(raw, messages, RegisterOpens)
        except Failure as failure:
            if failure.code is not Code.NO_SESSION:
                raise
            await raw.open()
            messages = self._messages(raw)
        kinds = [*REQUESTS, *OPERATIONS]
        self._chance.shuffle(kinds)
        for kind in (*kinds, SubmitDone):
            await stage.world.clock.sleep(PAUSE_S)
            try:
                self._judge(kind, await self._send(raw, messages, kind))
                stage.reach["rogue.answered"] += 1
            except Failure as failure:
                stage.reach["rogue.refused"] += 1
                if failure.code not in (Code.ERRNO, Code.BAD_MESSAGE):
                    raise
            self._judge_holdings(raw.number)

    def _messages(self, raw: RawSession) -> RandomMessages:
        """Learn the numbers that exist, which a real client would have to guess."""
        if not self._stage.cluster.leader():
            raise Failure(Code.UNAVAILABLE, "no leader")
        tables, own = self._stage.cluster.leading().tables, []
        for at, row in islice(tables.scan(INODES), 500):
            if Inode.quota_of(row) == self._volume:
                own.append(key_number(at))
            elif Inode.links_of(row) or key_number(at) in self._vault:
                self._foreign[key_number(at)] = None
        chunks = (Chunk.decode(row) for _, row in islice(tables.scan(CHUNKS), 500))
        self._handles.update((one.handle, None) for one in chunks if one.inode in self._foreign)
        foreign = [ROOT_INODE, *self._vault, *self._chance.choices(list(self._foreign), k=3)]
        past = [in_slot(self._slot, inode) for inode in (*self._vault[:3], self._volume)]
        inodes = [*foreign, *past, listing_of(self._vault[0]), SNAPSHOTS]
        inodes += [self._volume] * 4 + self._chance.choices(own, k=6)
        pools = {"inode": inodes, "handle": list(self._handles), "session": [raw.number]}
        return RandomMessages(self._chance, pools)

    async def _send(self, raw: RawSession, messages: RandomMessages, kind: type) -> Any:
        if kind is RegisterOpens:
            some = self._chance.sample(messages.pools["inode"], 6)
            return await raw.report(some[:3], some[3:], tuple(some), (messages.draw(FileLocks),))
        if kind is CloseInode:
            return raw.connection.notify(messages.draw(kind))
        if kind is SubmitDone:
            number = (await raw.ask(TakeInodes(raw.number, 1))).first
            await raw.own(self._volume)
            await raw.done(ops.Create(self._volume, b"a", 0o644, False, ROOT), number)
            if self._chance.random() < 0.5:
                return None  # a session has to live on, to meet the next leader
            return await raw.done(messages.draw(self._chance.choice(OPERATIONS)))
        if kind in OPERATIONS:
            return await raw.submit(messages.draw(kind))
        return await raw.ask_once(messages.draw(kind))

    def _is_foreign(self, inode: int) -> bool:
        return inode != SNAPSHOTS and present_of(inode) in self._foreign

    def _judge(self, kind: type, answer: object) -> None:
        for part in _parts(answer):
            shows_inode = isinstance(part, Attributes | LostName) or (
                isinstance(part, InodeRows) and part.row
            )
            if (
                (shows_inode and self._is_foreign(part.inode))
                or (isinstance(part, ChunkLocation) and part.handle in self._handles)
                or (isinstance(part, bytes) and MARK in part)
            ):
                self._stage.broken(RULE, f"the answer to {kind.__name__} has {part!r:.200}")

    def _judge_holdings(self, session: int) -> None:
        if not self._stage.cluster.leader():
            return
        leadership = self._stage.cluster.leadership()
        live = leadership.sessions.find(session)
        files = leadership.lock_table.files.items()
        locked = (inode for inode, one in files if session in (one.delegate, *one.held))
        held = (*leadership.leases.table.held_by(session), *(live.opens if live else ()), *locked)
        if foreign := sorted(filter(self._is_foreign, held)):
            self._stage.broken(RULE, f"the rogue holds the inodes {foreign}")


def _parts(value: object) -> Iterator[Any]:
    yield value
    inner = astuple(value) if isinstance(value, Message) else value
    if isinstance(inner, tuple):
        for one in inner:
            yield from _parts(one)
