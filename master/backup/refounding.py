"""Founds a new group of masters with the state of a dump or of one surviving master.

Both ways work on the data directory of a stopped master, and make it the only member of a new
group. `dfs master add` then adds others. The new state is written to a separate file,
`refounding.mdb`, which is renamed once it is complete. An error before that changes nothing and
leaves no files.

    load      the records of a verified dump and its files of changes, into an empty data directory
    recover   a copy of this master's state, with all of its log applied: nobody knows any more
              which entries at its end were committed, and each may have been acknowledged. The old
              file is kept beside it as `state.mdb.replaced-TIME`

Other members of the old group may return. These values keep the new group apart from it:

    lineage   a higher one (`master.raft.formats`). Masters exchange theirs in the hello: one
              of a lower lineage ends with a message. Chunkservers remember the highest they have
              registered with, and refuse the others
    founding  a new id (`master.state.founding`), so that clients' disk caches begin anew
    nonce     a new one: a copy of the old disk is another disk
    members   this one alone. Ids may be given out again, since nobody of this lineage had them
    term      one higher than any that the old log knows here
    log       two empty entries at the applied index, so that masters that are
              added fetch a snapshot

The state itself is changed as `master.state.recovery` says.
"""

import logging
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace

from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.runtime import Env, WriteBatch
from dfs.runtime.disk import Disk
from master.backup.changes import Restored
from master.backup.dumps import header_of
from master.backup.format import Header
from master.backup.opening import STATE, check_cluster, check_shard, check_state, lock_directory
from master.raft import formats
from master.raft.formats import Member
from master.raft.journal import StoreJournal
from master.raft.membership import applied_index, founding
from master.raft.snapshots import remove_store
from master.state import StateMachine, queries, recovery
from master.state.founding import renew_id
from master.state.level import level_of
from master.state.old_levels import SPEED
from master.state.recovery import Recovering
from master.state.transaction import Transaction
from master.state.volumes.credential_commands import suspend_all
from master.store import JOURNAL, MEMBERS, META, RAFT_TABLES, Store

log = logging.getLogger(__name__)

WORK, REPLACED = "refounding.mdb", "state.mdb.replaced"


@dataclass(frozen=True, slots=True)
class Founded:
    """The new group's first state."""

    applied: int  # the applied index of the source
    entries: int  # number of log entries that were applied in addition
    inodes: int
    chunks: int
    replaced: str = ""  # path of the old state


async def load(env: Env, config: Master, path: str) -> Founded:
    """Found a group with the state of a dump. If it raises Failure or OSError, nothing remains."""
    disk = env.disk
    lock_directory(env, config)
    if disk.exists(f"{config.data_dir}/{STATE}"):
        text = f"{config.data_dir} holds a master's state already; load into an empty data_dir"
        raise Failure(Code.CONFIG, text)
    verified = Restored(disk, path)
    verified.verify()
    header = verified.header
    if header.cluster != config.cluster:
        text = f"{path} is of cluster {header.cluster!r}, {config.data_dir} of {config.cluster!r}"
        raise Failure(Code.CONFIG, text)
    if header.shard != config.shard:
        text = f"{path} is of shard {header.shard}, and this master of shard {config.shard}"
        raise Failure(Code.CONFIG, f"{text}: load a dump of that shard")
    with _gone_on_failure(disk, f"{config.data_dir}/{WORK}"):
        return await _load(env, config, path, verified)


async def _load(env: Env, config: Master, path: str, verified: Restored) -> Founded:
    header, again = verified.header, Restored(env.disk, path)
    with closing(_new_work(env, config)) as work:
        # The dump was too long to be kept in memory. So it is read, and verified, a second time.
        _store_all(work, again, config.limits.dump_piece_bytes)
        check_state(work, path)
        if again.ends != verified.ends:
            raise Failure(Code.CORRUPT, f"{path} was changed while it was loaded")
        source = f"the dump of master {header.master} at {header.applied}"
        counts = await _refound(env, config, work, header, source)
    _take_place(env, config)
    return Founded(header.applied, 0, counts.inodes, counts.chunks)


async def recover(env: Env, config: Master) -> Founded:
    """Found a group with this master's own state. The caller has locked the directory.

    If it raises Failure or OSError, nothing is changed.
    """
    disk, path = env.disk, f"{config.data_dir}/{STATE}"
    if not disk.exists(path):
        raise Failure(Code.CONFIG, f"{config.data_dir} holds no master's state")
    now_ns = env.clock.wall_ns()
    replaced = f"{config.data_dir}/{REPLACED}-{now_ns}"
    work_path = f"{config.data_dir}/{WORK}"
    remove_store(disk, work_path)
    disk.verify_key_value(path)
    with (
        _gone_on_failure(disk, work_path, replaced),
        closing(Store.open(env, path, config.raft)) as old,
    ):
        check_survivor(old, config)
        await old.copy_to(env, work_path)
        founded = await _recover_copy(env, config, work_path, now_ns)
        await old.copy_to(env, replaced)
    _take_place(env, config)
    return replace(founded, replaced=replaced)


@contextmanager
def _gone_on_failure(disk: Disk, *paths: str) -> Iterator[None]:
    """Delete unfinished stores on failure, so that they do not fill the disk."""
    try:
        yield
    except BaseException:
        for path in paths:
            remove_store(disk, path)
        raise


async def _recover_copy(env: Env, config: Master, path: str, now_ns: int) -> Founded:
    with closing(Store.open(env, path, config.raft)) as work:
        applied = applied_index(work)
        entries = await _apply_log(env, work)
        header = header_of(work, config, now_ns)
        source = f"master {config.id} alone, at {header.applied}"
        counts = await _refound(env, config, work, header, source)
    return Founded(applied, entries, counts.inodes, counts.chunks)


def _new_work(env: Env, config: Master) -> Store:
    path = f"{config.data_dir}/{WORK}"
    remove_store(env.disk, path)
    return Store.open(env, path, config.raft)


def _store_all(store: Store, restored: Restored, batch_bytes: int) -> None:
    batch, size_bytes = WriteBatch(), 0
    for table, pairs in restored.batches():
        batch.tables.setdefault(table, {}).update(pairs)
        size_bytes += sum(len(key) + len(value or b"") for key, value in pairs)
        if size_bytes >= batch_bytes:  # each write is a transaction with its own fsync
            store.write_now(batch)
            batch, size_bytes = WriteBatch(), 0
    store.write_now(batch)


def check_survivor(store: Store, config: Master) -> None:
    """Raise Failure unless the store belongs to a member and its log fits its state."""
    check_state(store, f"{config.data_dir}/{STATE}")
    check_cluster(store, config)
    check_shard(store, config)
    if not founding(store):
        raise Failure(Code.CONFIG, f"master {config.id} never was a member: it has no state")
    problem = StoreJournal(store).problem(applied_index(store))
    if problem is not None:
        raise Failure(Code.DISK, f"the Raft log in {config.data_dir} is damaged: {problem}")


def applied_log(store: Store) -> Iterator[int]:
    """Apply the log entries that the state lacks. Yields the index of each applied entry."""
    machine = StateMachine(store)
    for command, index, _ in StoreJournal(store).after(applied_index(store)):
        commands = formats.commands_of(command)
        if commands is not None:
            machine.apply(commands)
        store.put(META, b"applied", formats.pack_u64(index))
        yield index


async def _apply_log(env: Env, store: Store) -> int:
    """Apply the rest of the log and make it durable. Returns the number of entries."""
    count = 0
    for _ in applied_log(store):
        count += 1
        if store.full:
            await store.flush(env)
    await store.flush(env)
    return count


async def _refound(
    env: Env, config: Master, store: Store, header: Header, source: str
) -> queries.Counts:
    """Change the store's state into that of a new group with this master as its only member."""
    now_ns = env.clock.wall_ns()
    Transaction(store, now_ns).commit()  # an unused state has no root directory yet
    await store.flush(env)
    for batch in recovery.begin(store, Recovering(now_ns, 0, source)):
        store.write_now(batch)
    batch = _raft_tables(env, config, store, header, now_ns)
    if level_of(store) >= SPEED:
        renew_id(batch, env.random)
    suspend_all(store, batch, now_ns)
    store.write_now(batch)
    return queries.counts(store)


def _raft_tables(env: Env, config: Master, store: Store, header: Header, now_ns: int) -> WriteBatch:
    batch = WriteBatch()
    for table in RAFT_TABLES:
        for key, _ in store.scan(table):
            batch.delete(table, key)
    vote = store.get(META, b"term")
    term = max(header.term, formats.unpack_vote(vote)[0] if vote else 0)
    applied = max(header.applied, 3)  # a new master's own entry 1 must not match this log
    for index in (applied - 1, applied):
        entry = (bytes([formats.NO_OP]), index, term)
        batch.put(JOURNAL, *formats.pack_entry(entry))
    nonce = env.random.token(formats.NONCE_BYTES)
    me = Member(config.id, config.masters[str(config.id)], nonce)
    batch.put(MEMBERS, *formats.pack_member(me))
    batch.put(META, b"format", formats.format_at(level_of(store)))
    batch.put(META, b"nonce", nonce)
    batch.put(META, b"term", formats.pack_vote(term + 1, None))
    batch.put(META, b"commit", formats.pack_u64(applied))
    batch.put(META, b"applied", formats.pack_u64(applied))
    batch.put(META, b"founding", formats.pack_founding([me]))
    batch.put(META, b"lineage", formats.pack_u64(max(now_ns, header.lineage + 1)))
    return batch


def _take_place(env: Env, config: Master) -> None:
    """Rename the finished file, so that it becomes the state."""
    disk, path = env.disk, f"{config.data_dir}/{STATE}"
    for name in (f"{config.data_dir}/{WORK}-lock", f"{path}-lock"):
        if disk.exists(name):
            disk.unlink(name)
    disk.rename(f"{config.data_dir}/{WORK}", path)
    disk.sync_directory(config.data_dir)
    log.info("%s: refounded in %s", env.name, config.data_dir)
