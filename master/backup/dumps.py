"""Makes, verifies and sends the dumps of a running master.

They are made on request, and regularly. A large regular one is continued by files of changes
(`master.backup.recorder`), for as long as `master.backup.retention` says.

Every master makes dumps of its own state, so that each surviving disk has some. First the state
file is copied. LMDB can do this during reads and writes, and the copy has the state of one applied
index. Then the copy is written as a dump (`master.backup.format`), one frame at a time and at a
limited rate, so that a leader can still answer requests. Finally the dump is read back and compared
with its digest, and gets its name. Reading the whole state also finds damage on the disk.

In DATA_DIR/snapshots/, times in UTC:

    snapshot-20240131T235959.123Z.dump   made regularly; at most `snapshots_kept` stay
    snapshot-*.changes                   continue such a dump, and are deleted with it
    asked-20240131T235959.123Z.dump      made by `dfs meta dump`; the newest two stay, since
                                         one may still be fetched when the next is there
    after-20240131T235959.123Z.dump      made by the leader after a snapshot that no schedule has
                                         taken, unless it writes changes; two stay, but no
                                         longer than the regular ones
    copying.mdb, *.dump.new              unfinished; deleted at the next start

Space: a dump is about a quarter as large as its keys and values. While it is made, there is also a
copy of the state file. No dump leaves less than `snapshot_reserve_bytes` free, which the log needs.
Old dumps are deleted for that space, the oldest first, also when the state itself grows into it.
The newest is the last good one if the state turns out to be damaged. So it goes only if its
successor fits in its place but not beside it, and only after the whole copy has been read.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, closing, contextmanager, nullcontext, suppress
from functools import partial

import trio
from msgspec.structs import replace

from dfs import __version__
from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.messages.recovery import DumpFile, FetchDump, FindDump
from dfs.net.rpc import Handlers, Reply, Request
from dfs.rules.namespace.records import FORMAT
from dfs.runtime import Env
from dfs.runtime.disk import Disk
from dfs.runtime.write_ahead_log import LOG_BYTES
from master.backup import changes as backup_changes
from master.backup import file_names, retention, space
from master.backup import format as dump
from master.backup.directory import Directory
from master.backup.format import Header, Reader
from master.backup.recorder import Recorder
from master.raft import RaftNode, formats
from master.raft.membership import applied_index, lineage, stored_members
from master.raft.snapshots import remove_store
from master.state.level import level_of
from master.state.volumes import shards
from master.store import JOURNAL, META, Store

log = logging.getLogger(__name__)

DIRECTORY = space.DIRECTORY
SUFFIX, PARTIAL = file_names.DUMP_SUFFIX, ".dump.new"
BY_CLOCK, ASKED, AFTER = "snapshot", "asked", "after"
AFTER_APART_S = 300.0  # the least time between two dumps that follow snapshots
COPY = "copying.mdb"
_ASKED_KEPT = 2
_FIRST_FRACTION = 1 / 12  # of the interval, until the first dump
_RETRY_FRACTION = 1 / 12  # of the interval: the wait after a failed attempt
_RESERVE_LOOK_S = 10.0

_Around = Callable[[], AbstractAsyncContextManager[None]]


class Dumps:
    """The dumps of one master."""

    def __init__(self, env: Env, raft: RaftNode, store: Store, config: Master) -> None:
        self._env, self._raft, self._store, self._config = env, raft, store, config
        self._limits = config.limits
        self._files = Directory(env, config)
        self._directory = self._files.path
        self._turn = trio.Lock()  # only one dump is made at a time
        self._making: DumpFile | None = None
        self._asked: DumpFile | None = None  # the requested dump that is queued
        self._failed: tuple[str, Failure] | None = None  # the last dump that failed
        self._snapshot_taken = trio.Event()  # since the last dump that follows one began
        self._recorder = Recorder(env, store, config.limits, self._files)
        self._nursery: trio.Nursery | None = None
        self.around: _Around = nullcontext  # each dump, and each file of changes

    def handlers(self) -> Handlers:
        return {FindDump: self._find, FetchDump: self._fetch}

    async def run(self) -> None:
        """Make a dump whenever one is due, until cancelled."""
        try:
            await self._env.run_blocking(self._prepare, "dump")
        except OSError as error:  # an error of the disk: the next dump reports it again
            log.error("%s: %s cannot be tidied: %s", self._env.name, self._directory, error)
        async with trio.open_nursery() as self._nursery:
            interval_s = self._limits.snapshot_interval_s
            if interval_s:
                self._nursery.start_soon(self._follow_snapshots)
                self._nursery.start_soon(self._keep_reserve)
                self._nursery.start_soon(self._follow_recorder)
                await self._save_regularly(interval_s)
            await trio.sleep_forever()

    async def _save_regularly(self, interval_s: float) -> None:
        """Only the first wait goes by the files' times, so that jumps of the clock do no harm."""
        clock = self._env.clock
        await clock.sleep(self._due_in_s())
        while True:
            began = clock.monotonic()
            if await self._save(BY_CLOCK):
                await clock.sleep(max(began + interval_s - clock.monotonic(), 1.0))
            else:
                await clock.sleep(interval_s * _RETRY_FRACTION)

    def follow_snapshot(self) -> None:
        """Make a dump soon, unless dumps are off. Snapshots outlive the masters only in dumps."""
        self._snapshot_taken.set()

    async def _follow_snapshots(self) -> None:
        while True:
            await self._snapshot_taken.wait()
            self._snapshot_taken = trio.Event()
            await self._save(AFTER)
            await self._env.clock.sleep(AFTER_APART_S)

    async def _follow_recorder(self) -> None:
        """Changes go on while a dump is made. Then `around` is that dump's, and not repeated."""
        while True:
            await self._recorder.until_due()
            if self._making is not None:
                is_written = await self._write_changes(nullcontext)
            else:
                async with self._turn:
                    is_written = await self._write_changes(self.around)
            if not is_written:
                await self._env.clock.sleep(_RESERVE_LOOK_S)

    async def _save(self, kind: str) -> bool:
        """Write the changes if that is enough, and else a dump. Returns whether either was done."""
        size_bytes, age_s = self._recorder.dump_bytes, self._age_s(self._recorder.dump)
        is_due = retention.is_dump_due(self._limits, dump_bytes=size_bytes, age_s=age_s)
        if kind == BY_CLOCK and is_due:
            return await self._make_one(kind) or await self._continue_dump()
        return await self._continue_dump() or await self._make_one(kind)

    async def _continue_dump(self) -> bool:
        async with self._turn:
            name = self._recorder.dump
            if not (name and await self._write_changes(self.around)):
                return False
            await self._delete_surplus(BY_CLOCK, newest=name)
            return True

    async def _write_changes(self, around: _Around) -> bool:
        def header_now() -> Header:
            return header_of(self._store, self._config, self._env.clock.wall_ns())

        try:
            async with around():
                await self._raft.flush_applied()  # else the next file would repeat these rows
                await self._recorder.write(header_now)
        except (OSError, Failure) as error:
            log.info("%s: no more changes are written until a new dump: %s", self._env.name, error)
            return False
        return True

    async def _keep_reserve(self) -> None:
        """Delete old dumps before the state lacks space, and clients have to wait."""
        while True:
            await self._env.clock.sleep(_RESERVE_LOOK_S)
            needed = self._limits.snapshot_reserve_bytes
            try:
                if self._files.free_bytes() < needed:
                    await self._env.run_blocking(partial(self._files.free_space, needed), "dump")
            except OSError as error:  # the next dump reports it
                log.info("%s: old dumps cannot be deleted: %s", self._env.name, error)

    def _prepare(self) -> None:
        self._env.disk.make_directory(self._directory)
        remove_store(self._env.disk, f"{self._directory}/{COPY}")
        for name in self._env.disk.list_directory(self._directory):
            if name.endswith(PARTIAL):
                self._env.disk.unlink(f"{self._directory}/{name}")
        self._files.remove()

    def _due_in_s(self) -> float:
        interval_s = self._limits.snapshot_interval_s
        try:
            last_files = list(self._files.last_files(BY_CLOCK).values())
        except OSError:  # the next dump reports it
            return interval_s * _RETRY_FRACTION
        if not last_files:
            return interval_s * _FIRST_FRACTION
        return min(max(interval_s - self._age_s(last_files[-1]), 1.0), interval_s)

    def _age_s(self, name: str) -> float:
        return (self._env.clock.wall_ns() - file_names.time_of(name)) / 1e9

    # -- handlers

    async def _find(self, request: Request) -> DumpFile:
        message: FindDump = request.message
        if message.make:
            return self._begin()
        return await self._env.run_blocking(partial(self._first_after, message.after), "dump")

    def _first_after(self, after: str) -> DumpFile:
        """Return the next dump.

        An unreadable one is returned with its problem, as others may be good.
        """
        for name in self._files.dumps():
            if name > after:
                try:
                    return self._with_changes(self._describe(name))
                except FileNotFoundError:
                    continue  # it was deleted meanwhile, when a newer one was finished
                except OSError as error:
                    return DumpFile(name, problem=str(error))
                except Failure as failure:
                    return DumpFile(name, problem=failure.message)
        return DumpFile("")

    def _begin(self) -> DumpFile:
        """Start a new dump, or return the requested one that has not started yet.

        A dump that is being made may lack the latest changes, so it does not count.
        """
        if self._asked is None:
            if self._nursery is None:
                raise Failure(Code.UNAVAILABLE, f"{self._env.name} has only just started")
            self._asked = DumpFile(self._new_name(ASKED))
            self._nursery.start_soon(self._make_one, ASKED)
        return self._asked

    async def _fetch(self, request: Request) -> Reply:
        message: FetchDump = request.message
        for begun in (self._making, self._asked):
            if begun is not None and message.name == begun.name:
                return Reply(begun)
        if self._failed is not None and message.name == self._failed[0]:
            failure = self._failed[1]
            raise Failure(failure.code, failure.message, errno=failure.errno)
        if file_names.parse_changes(message.name):
            text = "a file of changes cannot be fetched: leave out --name for the present state"
            raise Failure(Code.CONFIG, f"{text}, or copy {self._directory} from that master")
        if message.name not in self._files.dumps():
            text = f"{self._env.name} has no dump {message.name!r} (any more)"
            raise Failure(Code.CONFIG, text)
        return await self._env.run_blocking(partial(self._piece, message), "dump")

    def _piece(self, message: FetchDump) -> Reply:
        about = self._describe(message.name)
        if message.offset <= 0:
            about = self._with_changes(about)
        file = self._env.disk.open(f"{self._directory}/{message.name}")
        try:
            left = max(0, about.total_bytes - max(0, message.offset))
            data = bytearray(min(self._limits.dump_piece_bytes, left))
            file.pread_into(memoryview(data), max(0, message.offset))
        except OSError as error:
            raise _refused(error) from None
        finally:
            file.close()
        return Reply(about, [data])

    def _describe(self, name: str) -> DumpFile:
        with reading(self._env.disk, f"{self._directory}/{name}") as (reader, total_bytes):
            header = reader.header
            return DumpFile(name, header.applied, header.time_ns, total_bytes, True)

    def _with_changes(self, about: DumpFile) -> DumpFile:
        """Add the last file of changes whose header is sound, and before which none is missing."""
        changes = enumerate(self._files.changes().get(about.name, []), start=1)
        usable = [str(name) for number, name in changes if name.number == number]
        for name in reversed(usable):
            with suppress(OSError, Failure):
                header = backup_changes.header_of(self._env.disk, f"{self._directory}/{name}")
                return replace(
                    about,
                    last_changes=name,
                    changes_index=header.applied,
                    changes_time_ns=header.time_ns,
                    changes_bytes=sum(map(self._files.size_of, usable)),
                )
        return about

    # -- making one

    def _new_name(self, kind: str) -> str:
        now_ns, making = self._env.clock.wall_ns(), self._making
        name = f"{kind}-{file_names.stamp(now_ns)}{SUFFIX}"
        if making is not None and making.name == name:  # two requests within a millisecond
            return f"{kind}-{file_names.stamp(now_ns + 1_000_000)}{SUFFIX}"
        return name

    async def _make_one(self, kind: str) -> bool:
        """Wait for the lock and make a dump. Returns whether it succeeded."""
        async with self._turn:
            asked = self._asked if kind == ASKED else None
            if asked is not None:
                self._asked = None  # from now on, new requests get a later dump
            self._making = asked or DumpFile(self._new_name(kind))
            return await self._make_this(self._making.name, kind)

    async def replace_all(self) -> None:
        """If there are dumps, make a new one and delete all others. Raises Failure, OSError."""
        async with self._turn:
            await self._recorder.end()
            old = set(await self._env.run_blocking(self._files.dumps, "dump"))
            if old:
                self._making = DumpFile(name := self._new_name(BY_CLOCK))
                if not await self._make_this(name, BY_CLOCK):
                    assert self._failed is not None
                    raise self._failed[1]
                old.discard(name)
            await self._env.run_blocking(partial(self._files.remove, old), "dump")

    async def _make_this(self, name: str, kind: str) -> bool:
        self._files.making, files_written = name, self._recorder.files_written
        try:
            async with self.around():
                await self._make(name, kind)
        except (OSError, Failure) as error:
            failure = error if isinstance(error, Failure) else _refused(error)
            self._failed = name, failure
            log.error("%s: no %s: %s", self._env.name, name, failure.message)
            self._files.making = ""
            if self._recorder.dump in (name, ""):
                await self._recorder.end()
            await self._env.run_blocking(partial(self._remove_unfinished, name), "dump")
            return False
        else:
            if self._recorder.files_written != files_written and self._recorder.dump:
                await self._write_changes(self.around)  # it is for the newest state
            await self._delete_surplus(kind, newest=name)
            return True
        finally:
            self._making, self._files.making = None, ""

    async def _make(self, name: str, kind: str) -> None:
        copy_path = f"{self._directory}/{COPY}"
        state_bytes = self._store.used_bytes()
        await self._env.run_blocking(partial(self._free_space_for_copy, state_bytes), "dump")
        await self._raft.flush_applied()
        if kind == BY_CLOCK:
            most_bytes = self._store.used_bytes() + LOG_BYTES  # that the dump may have
            await self._recorder.begin(name, budget_bytes=self._budget_bytes(most_bytes))
        try:
            await self._store.copy_to(self._env, copy_path)
            with closing(Store.open(self._env, copy_path, self._config.raft)) as copy:
                header = header_of(copy, self._config, self._env.clock.wall_ns())
                await self._free_space_for_dump(header, copy)
                await self._write(name, header, copy)
        finally:
            await self._env.run_blocking(partial(remove_store, self._env.disk, copy_path), "dump")
        path = f"{self._directory}/{name}"
        total_bytes = await self._verify(_partial(path))
        self._env.disk.rename(_partial(path), path)
        await self._env.run_blocking(
            partial(self._env.disk.sync_directory, self._directory), "dump"
        )
        text = "%s: %s of the state at %d, %d bytes, verified"
        log.info(text, self._env.name, name, header.applied, total_bytes)
        if kind == BY_CLOCK:
            self._recorder.note_dump(total_bytes, budget_bytes=self._budget_bytes(total_bytes))

    def _budget_bytes(self, dump_bytes: int) -> int:
        return retention.budget_bytes(self._limits, dump_bytes)

    def _free_space_for_copy(self, state_bytes: int) -> None:
        """Raises Failure if the dump would not fit even without all old ones."""
        reserve_bytes = self._limits.snapshot_reserve_bytes
        sizes = {"state_bytes": state_bytes, "reserve_bytes": reserve_bytes}
        if lacking := space.lacking_bytes(self._env.disk, self._config.data_dir, **sizes):
            raise self._files.no_space(lacking)
        self._files.free_space(2 * state_bytes + reserve_bytes)

    async def _free_space_for_dump(self, header: Header, copy: Store) -> None:
        """If the dump may not fit, measure it. That also shows that the copy is readable."""
        needed = self._limits.snapshot_reserve_bytes
        if self._files.free_bytes() >= needed + copy.used_bytes():
            return
        frames = dump.frames(header, copy, self._limits.dump_frame_bytes)
        while frame := await self._env.run_blocking(partial(next, frames, b""), "dump"):
            needed += len(frame)
            await self._pause()
        await self._env.run_blocking(
            partial(self._files.free_space, needed, keep_newest=False), "dump"
        )

    async def _write(self, name: str, header: Header, copy: Store) -> None:
        disk, path = self._env.disk, _partial(f"{self._directory}/{name}")
        file, at = disk.open(path, write=True, create=True), 0
        frames = dump.frames(header, copy, self._limits.dump_frame_bytes)
        try:
            while (
                frame := await self._env.run_blocking(partial(next, frames, b""), "dump")
            ) != b"":
                await self._env.run_blocking(partial(file.pwrite, [frame], at), "dump")
                at += len(frame)
                self._making = DumpFile(name, header.applied, header.time_ns, at)
                await self._pause()
            await self._env.run_blocking(file.datasync, "dump")
        finally:
            file.close()

    async def _verify(self, path: str) -> int:
        """Read the dump back and return its length. Raises Failure when it is wrong."""
        with reading(self._env.disk, path) as (reader, total_bytes):
            batches = reader.batches()
            while await self._env.run_blocking(partial(next, batches, None), "dump") is not None:
                await self._pause()
            return total_bytes

    async def _pause(self) -> None:
        await self._env.clock.sleep(self._limits.dump_frame_bytes / self._limits.dump_bytes_per_s)

    def _remove_unfinished(self, name: str) -> None:
        """Delete the unfinished file. Otherwise repeated failures would fill the disk."""
        path = _partial(f"{self._directory}/{name}")
        try:
            if self._env.disk.exists(path):
                self._env.disk.unlink(path)
            self._files.remove()  # its changes
        except OSError as error:  # it is deleted at the next start
            log.error("%s: %s cannot be removed: %s", self._env.name, path, error)

    async def _delete_surplus(self, kind: str, *, newest: str) -> None:
        try:
            pruning = partial(self._prune, kind, file_names.time_of(newest))
            await self._env.run_blocking(pruning, "dump")
        except OSError as error:  # they go after the next one
            log.error("%s: old dumps cannot be deleted: %s", self._env.name, error)

    def _prune(self, kind: str, newest_ns: int) -> None:
        files = self._files
        if kind != BY_CLOCK:
            files.remove(file_names.oldest_first(files.dumps(kind), newest_ns)[:-_ASKED_KEPT])
            return
        surplus = files.surplus(kind, newest_ns)
        expired_ns = max((at for at in surplus.values() if at <= newest_ns), default=0)
        expired = [one for one in files.dumps(AFTER) if file_names.time_of(one) < expired_ns]
        files.remove([*surplus, *expired])


def header_of(store: Store, config: Master, time_ns: int) -> Header:
    """Return the header for a dump of that store."""
    applied = applied_index(store)
    entry = store.get(JOURNAL, formats.pack_u64(applied))
    vote = store.get(META, b"term")
    term = formats.unpack_vote(vote)[0] if vote else 0
    if entry is not None:
        term = formats.unpack_entry(formats.pack_u64(applied), entry)[2]
    members = tuple((m.id, m.address) for m in stored_members(store) if m.present)
    return Header(
        config.cluster,
        config.id,
        applied,
        term,
        time_ns,
        FORMAT + level_of(store),
        members=members,
        lineage=lineage(store),
        program=__version__,
        shard=shards.own(store),
    )


@contextmanager
def reading(disk: Disk, path: str) -> Iterator[tuple[Reader, int]]:
    """Open a dump. Yields a reader, which has read the header, and the file's length."""
    with closing(disk.open(path)) as file:
        yield Reader(dump.sequential(file), path), file.size()


def _partial(path: str) -> str:
    return path.removesuffix(SUFFIX) + PARTIAL


def _refused(error: OSError) -> Failure:
    return Failure(Code.DISK, f"the disk refused a dump: {error}", errno=error.errno or 0)
