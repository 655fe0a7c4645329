"""The implementation of `dfs meta`: fetches and reads dumps, and formats the reports.

A dump is written to its file completely and verified, or not at all.
"""

import dataclasses
import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

import msgspec

from dfs.cli import output
from dfs.client.masters.direct_queries import ask_all, conversing, leader_or_newest
from dfs.config import Client, Master
from dfs.errors import Code, Failure, printable
from dfs.messages.recovery import DumpFile, FetchDump, FindDump, GetRecovery, RecoveryStatus
from dfs.net.rpc import Connection
from dfs.runtime import Env
from master.backup import format as dump
from master.backup import space
from master.backup.changes import Restored
from master.backup.dumps import header_of, reading
from master.backup.format import End, Header, Reader
from master.backup.opening import check_cluster, check_state, verified_state
from master.backup.refounding import applied_log, check_survivor
from master.store import Store

log = logging.getLogger(__name__)

STDOUT = "-"
PARTIAL = ".partial"
POLL_S = 0.2
_FRAME_BYTES = 256 << 10
PIECE_TIMEOUT_S = 60.0
RECOVERY_TIMEOUT_S = 600.0  # the leader reads every chunk record


@dataclass(frozen=True)
class Fetch:
    """The dump to fetch. `progress` prints progress."""

    settings: Client
    timeout_s: float
    master: str  # its address; "": the leader
    snapshot: str  # its name; "": make a new one
    progress: Callable[[str], None]
    without_changes: bool = False  # a dump will do although files of changes continue it


class Output:
    """The destination of a dump: a file of the user, or standard output."""

    def __init__(self, env: Env, path: str) -> None:
        self._disk, self.path = env.disk, path
        self._file = None
        if path != STDOUT:
            self._file = env.disk.open(path + PARTIAL, write=True, create=True)
            self._file.truncate(0)
        self._at = 0

    def write(self, data: bytes) -> None:
        if self._file is None:
            sys.stdout.buffer.write(data)
        else:
            self._file.pwrite([data], self._at)
        self._at += len(data)

    def finish(self) -> str:
        """Verify and rename the file. Returns the report. Raises Failure or OSError."""
        if self._file is None:
            sys.stdout.buffer.flush()
            return f"{self._at} bytes written; verify them with `dfs meta check`"
        self._file.datasync()
        with reading(self._disk, self.path + PARTIAL) as (reader, total_bytes):
            end = dump.verify(reader)
            applied = reader.header.applied
        self._disk.rename(self.path + PARTIAL, self.path)
        records = sum(end.records)
        return f"{self.path}: state at {applied}, {records} records, {total_bytes} bytes, verified"

    def close(self) -> None:
        """Close the file, and delete it if it is not finished."""
        if self._file is None:
            return
        try:
            self._file.close()
        finally:
            if self._disk.exists(self.path + PARTIAL):
                self._disk.unlink(self.path + PARTIAL)


# -- dumps


async def dump_offline(env: Env, config: Master, path: str) -> str:
    """Dump a stopped master's state. Raises Failure or OSError."""
    with _stopped(env, config) as store, closing(Output(env, path)) as out:
        header = header_of(store, config, env.clock.wall_ns())
        for frame in dump.frames(header, store, config.limits.dump_frame_bytes):
            out.write(frame)
        return out.finish()


async def dump_online(env: Env, fetch: Fetch, path: str) -> str:
    """Fetch a dump from a master, which makes one if needed. Raises Failure, OSError."""
    settings = fetch.settings
    address = fetch.master or await leader_or_newest(env, settings, min(3.0, fetch.timeout_s))
    out = Output(env, path)

    async def talk(connection: Connection) -> None:
        name = fetch.snapshot or await _made(env, connection, fetch)
        await _copy(connection, name, out, without_changes=fetch.without_changes)

    try:
        await conversing(env, settings, address, talk)
        return out.finish()
    finally:
        out.close()


async def _made(env: Env, connection: Connection, fetch: Fetch) -> str:
    """Have the master make a new dump. Returns its name when it is ready."""
    reply = (await connection.call(FindDump("", True), timeout_s=PIECE_TIMEOUT_S)).message
    about: DumpFile = reply
    fetch.progress(f"{connection.peer} makes {about.name}")
    while not about.ready:
        await env.clock.sleep(POLL_S)
        request = FetchDump(about.name, 0)
        about = (await connection.call(request, timeout_s=PIECE_TIMEOUT_S)).message
    return about.name


async def _copy(connection: Connection, name: str, out: Output, *, without_changes: bool) -> None:
    offset, total_bytes = 0, 1
    while offset < total_bytes:
        received = await connection.call(FetchDump(name, offset), timeout_s=PIECE_TIMEOUT_S)
        about: DumpFile = received.message
        if not received.payload:
            raise Failure(Code.UNAVAILABLE, f"{connection.peer}: {name} is not ready")
        if about.last_changes and not without_changes:
            text = f"{name} lacks the changes since {output.timestamp(about.time_ns)}"
            remedy = "leave out --name for the present state, or add --without-changes"
            raise Failure(Code.CONFIG, f"{text}: {remedy}")
        out.write(bytes(received.payload))
        offset, total_bytes = offset + len(received.payload), about.total_bytes


async def check(env: Env, path: str) -> dict[str, Any]:
    """Verify a dump and return its facts. Raises Failure or OSError.

    For a file of changes they are those of its dump, and "changes" tells the state that it reaches.
    """
    restored = Restored(env.disk, path)
    restored.verify()
    facts = _facts(restored.dump_header, restored.ends[0], space.size_of(env.disk, restored.dump))
    if restored.changes:
        reached = {"applied": restored.header.applied, "time_ns": restored.header.time_ns}
        facts["changes"] = {"files": len(restored.changes), **reached}
    return facts


async def check_offline(env: Env, config: Master) -> dict[str, Any]:
    """Verify a stopped master's state, and return its facts. Raises as `check`."""
    with _stopped(env, config) as store:
        frames = dump.frames(header_of(store, config, env.clock.wall_ns()), store, _FRAME_BYTES)
        reader = Reader(_joined(frames), config.data_dir)
        end = dump.verify(reader)
        return _facts(reader.header, end, store.used_bytes())


def _joined(pieces: Iterator[bytes]) -> Callable[[int], bytes]:
    """Return the `read` function for a `Reader` of a dump that is being made."""
    pending = bytearray()

    def read(length_bytes: int) -> bytes:
        while len(pending) < length_bytes and (piece := next(pieces, b"")):
            pending.extend(piece)
        data = bytes(pending[:length_bytes])
        del pending[:length_bytes]
        return data

    return read


@contextmanager
def _stopped(env: Env, config: Master) -> Iterator[Store]:
    """Open the state of a stopped master after verifying its structure. Raises Failure, OSError.

    The last acknowledged changes may be only in its log. So the log is applied, in memory.
    """
    state = verified_state(env, config)
    store = Store.open(env, state, config.raft)
    try:
        check_state(store, state)
        check_cluster(store, config)
        try:
            check_survivor(store, config)
            for _ in applied_log(store):
                pass
        except Failure as failure:  # the rest of the state is more important
            log.warning("only the state is read, not the log: %s", failure.message)
            store.close()
            store = Store.open(env, state, config.raft)
        yield store
    finally:
        store.close()


def _facts(header: Header, end: End, total_bytes: int) -> dict[str, Any]:
    made = dataclasses.asdict(header)
    made["members"] = [{"id": id, "address": address} for id, address in header.members]
    made.pop("tables")
    return {
        **made,
        "file_bytes": total_bytes,
        "bytes": end.bytes,
        "records": dict(dump.counts(header, end)),
        "digest": end.digest,
    }


def described(path: str, facts: dict[str, Any]) -> list[str]:
    """Return the report of `dfs meta check`."""
    records = ", ".join(f"{count} {table}" for table, count in facts["records"].items() if count)
    masters = ", ".join(f"{m['id']} at {m['address']}" for m in facts["members"])
    whose = facts["cluster"] + (f", shard {facts['shard']}" if facts.get("shard") else "")
    lines = [
        f"{path} is sound.",
        f"cluster  {whose}, dumped by master {facts['master']} (dfs {facts['program']})",
        f"state    at {facts['applied']} of {output.timestamp(facts['time_ns'])}",
        f"masters  {masters}",
        f"holds    {records}",
        f"size     {output.human_bytes(facts['file_bytes'])},"
        f" {output.human_bytes(facts['bytes'])} of keys and values",
        f"digest   {facts['digest']}",
    ]
    if changes := facts.get("changes"):
        reached = f"{changes['applied']} of {output.timestamp(changes['time_ns'])}"
        lines.append(
            f"changes  {changes['files']} files lead from this dump to the state at {reached}"
        )
    return lines


# -- snapshots


async def snapshots(env: Env, settings: Client, timeout_s: float) -> list[dict[str, Any]]:
    """Return for each master its address, its dumps by name, and why it could not be asked."""
    found = []
    for answer in await ask_all(env, settings, timeout_s):
        row: dict[str, Any] = {"address": answer.address, "problem": answer.problem, "dumps": []}
        row["master"] = answer.status.master if answer.status is not None else 0
        if answer.status is not None:
            try:
                dumps = await conversing(env, settings, answer.address, _list)
                row["dumps"] = [msgspec.structs.asdict(about) for about in dumps]
            except Failure as failure:
                row["problem"] = failure.message
        found.append(row)
    return found


async def _list(connection: Connection) -> list[DumpFile]:
    found: list[DumpFile] = []
    after = ""
    while True:
        received = await connection.call(FindDump(after), timeout_s=PIECE_TIMEOUT_S)
        about: DumpFile = received.message
        if not about.name:
            return found
        found.append(about)
        after = about.name


def listed(masters: list[dict[str, Any]]) -> list[str]:
    """Return the table of `dfs meta dumps`."""
    rows = [["master", "name", "made", "state at", "size", "problem"]]
    for master in masters:
        for about in master["dumps"]:
            rows.append([str(master["master"]), about["name"], *_columns(about)])
            if name := about.get("last_changes"):
                made = output.timestamp(about["changes_time_ns"])
                size = output.human_bytes(about["changes_bytes"])
                applied = str(about["changes_index"])
                rows.append([str(master["master"]), printable(name), made, applied, size, ""])
    lines = output.table(rows, right=frozenset({3, 4}))
    for master in masters:
        sizes = [one["total_bytes"] + one.get("changes_bytes", 0) for one in master["dumps"]]
        reply = master["problem"] or f"{len(sizes)} dumps, {output.human_bytes(sum(sizes))}"
        lines.append(f"{master['address']}: {reply}")
    return lines


def _columns(about: dict[str, Any]) -> list[str]:
    if about["problem"]:
        return ["-", "-", "-", printable(about["problem"])]
    made, size = output.timestamp(about["time_ns"]), output.human_bytes(about["total_bytes"])
    return [made, str(about["applied_index"]), size, ""]


def has_problem(master: dict[str, Any]) -> bool:
    """Whether a master could not be asked, or has an unusable dump."""
    return bool(master["problem"]) or any(about["problem"] for about in master["dumps"])


# -- recovery


async def recovery(
    env: Env, settings: Client, timeout_s: float, *, finish: bool = False
) -> RecoveryStatus:
    """Ask the leader for the progress of a recovery, or end it with `finish`. Raises Failure."""

    async def ask(connection: Connection) -> RecoveryStatus:
        received = await connection.call(GetRecovery(finish), timeout_s=RECOVERY_TIMEOUT_S)
        status: RecoveryStatus = received.message
        return status

    address = await leader_or_newest(env, settings, min(3.0, timeout_s))
    return await conversing(env, settings, address, ask)


def unreported(status: RecoveryStatus) -> list[int]:
    """Return the chunkservers that have not reported all their replicas."""
    return [row[0] for row in status.servers if not row[1]]


def recovery_report(status: RecoveryStatus) -> list[str]:
    """Return the report of `dfs meta recovered`."""
    if not status.under_way:
        waits = f"old packs are not compacted or deleted yet: {status.search_problem}"
        return ["no recovery is in progress", *[waits] * bool(status.search_problem)]
    began = output.timestamp(status.since_ns)
    lines = [f"recovering since {began}, from {status.source}", ""]
    rows = [["chunkserver", "reported", "replicas", "unknown", "bytes of them", "behind"]]
    for server, complete, replicas, unknown, unknown_bytes, behind in status.servers:
        counts = [str(replicas), str(unknown), output.human_bytes(unknown_bytes), str(behind)]
        rows.append([str(server), "all" if complete else "NOT YET", *counts])
    lines += output.table(rows, right=frozenset({2, 3, 4, 5}))
    lines += ["", f"{status.chunks} chunks; {status.adopted} took a newer version from replicas"]
    if status.packed_chunks:
        lines.append(f"{status.packed_chunks} chunks are in packs")
    if status.incomplete_packs:
        lines.append(
            f"{status.incomplete_packs} packs have too few pieces: they were being deleted,"
            " or a chunkserver is away, perhaps one that was added after the state was saved"
        )
    unknown = sum(row[3] for row in status.servers)
    if unknown:
        lines.append(
            f"{unknown} unknown replicas: data written to new chunks after the state was saved;"
            " they are kept until the recovery ends, then deleted after their grace period"
        )
    if status.missing_chunks:
        known = " so far" if unreported(status) or status.is_searching else ""
        lines.append(f"{status.missing_chunks} chunks have no replica{known}:")
        lines += [f"  inode {i} chunk {at} (handle {h:x})" for i, at, h in status.missing]
    if status.damaged_snapshots:
        lines.append("these snapshots have such chunks, and give read errors there:")
        lines += [f"  {name}" for name in status.damaged_snapshots]
    waiting = unreported(status)
    if status.search_problem:
        lines.append(f"! the search for packs is stuck: {status.search_problem}")
    elif status.is_searching and not waiting:
        lines.append("! wait for the search for packs: nothing can be read before it is done")
    if waiting:
        names = ", ".join(map(str, waiting))
        lines.append(f"! wait for chunkservers {names}: nothing can be read before they reported")
    return lines
