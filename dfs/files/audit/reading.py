"""Answers questions from the trail's files and from the masters' queue, and verifies the files."""

import csv
import io
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

import msgspec
import trio

from dfs.client import Client
from dfs.errors import Code, Failure, printable
from dfs.files.audit import records
from dfs.files.audit.files import Entry, TrailFiles
from dfs.files.audit.paths import VolumePaths
from dfs.files.audit.records import Record
from dfs.messages.audit import AuditStatus, GetAudit

FOLLOW_S, MOVE_S = 0.5, 30.0
NEWEST_MAX = 50_000
CSV_HEAD = "time,user,uid,action,path,to,detail,address,via"
_FORMULA = ("=", "+", "-", "@")

Pages = AsyncGenerator[list[Record]]
OnFailure = Callable[[Failure], None] | None


@dataclass(frozen=True)
class Question:
    """Which records are wanted. `path` is text as in a record, and includes what is below it."""

    uid: int | None = None
    path: str = ""
    actions: Sequence[str] = ()
    since_ns: int = 0
    until_ns: int = 2**63
    is_by_person: Callable[[int, int], bool] | None = None  # gets a record's uid and time

    def fits(self, one: Record) -> bool:
        """A folder that is renamed or restored above `path` concerns it, too."""
        if self.uid not in (None, one.uid) or not self.since_ns <= one.time_ns <= self.until_ns:
            return False
        if self.is_by_person is not None and not self.is_by_person(one.uid, one.time_ns):
            return False
        top, paths = self.path.rstrip("/") + "/", [f"{at}/" for at in (one.path, one.to) if at]
        moves = one.action in ("rename", "restore")
        is_near = any(at.startswith(top) or (moves and top.startswith(at)) for at in paths)
        return (is_near or not self.path) and (not self.actions or one.action in self.actions)

    def among(self, lines: Iterable[bytes]) -> list[Record]:
        try:
            return [one for one in map(records.decode, lines) if self.fits(one)]
        except msgspec.DecodeError as error:
            text = f"a record cannot be read ({error}): run `dfs audit verify`"
            raise Failure(Code.BAD_MESSAGE, text) from None


async def status_of(
    client: Client, after: int | None = None, *, moves: bool = False
) -> AuditStatus:
    return await client.cluster_call(GetAudit(after, moves), AuditStatus)


async def oldest_first(
    client: Client, question: Question, *, follows: bool = False, on_failure: OnFailure = None
) -> Pages:
    """Yield the records that fit, each once. Other sites' trails come first.

    Those of several shards are merged by their times. `on_failure`: see `Client.clients`.
    """
    trails = [_Trail(client, shard, question) for shard in await client.clients(on_failure)]
    pending = [[trail.of_other_sites() for trail in trails], [trail.unread() for trail in trails]]
    while pending:
        async with aclosing(_merged(pending.pop(0), _time_ns)) as pages:
            async for page in pages:
                yield page
        if follows and not pending:
            await client.shared.env.clock.sleep(FOLLOW_S)
            pending.append([trail.unread() for trail in trails])


async def newest_first(client: Client, question: Question, on_failure: OnFailure = None) -> Pages:
    """Yield the records that fit, as far as they exist now. `NEWEST_MAX` of them are sure."""
    trails = [_Trail(client, shard, question) for shard in await client.clients(on_failure)]
    streams = [trail.newest_first() for trail in trails]
    async with aclosing(_merged(streams, lambda one: -one.time_ns)) as pages:
        async for page in pages:
            yield page


class _Trail:
    """The records of one shard that fit a question. `whole` is a client of all shards."""

    def __init__(self, whole: Client, shard: Client, question: Question) -> None:
        self._client, self._files, self._question = shard, TrailFiles(shard), question
        self._paths = VolumePaths(whole, shard)
        self._done = 0  # the last record that `unread` has read

    async def _among(self, lines: Iterable[bytes]) -> list[Record]:
        found = await self._paths.of(replace(self._question, path="").among(lines))
        return [one for one in found if self._question.fits(one)]

    async def _in(self, entry: Entry) -> list[Record]:
        if not _may_fit(entry, self._question):
            return []
        return await self._among((await self._files.read(entry.name, entry.inode)).lines)

    async def of_other_sites(self) -> Pages:
        trail = (await status_of(self._client)).trail
        for entry in await self._files.entries():
            if entry.trail != trail:
                yield await self._in(entry)

    async def unread(self) -> Pages:
        """Yield the records of this site that have come since the last call."""
        status = await status_of(self._client, self._done)
        end = status.last
        self._paths.forget()
        while self._done < end:
            done = self._done
            for entry in await self._files_after(done, status):
                yield [one for one in await self._in(entry) if one.number > done]
            yield await self._among(status.lines)
            self._done = max(done, status.moved) + len(status.lines)
            if not status.lines or self._done >= end:
                return
            status = await status_of(self._client, self._done)

    async def _files_after(self, done: int, status: AuditStatus) -> list[Entry]:
        if done >= status.moved:
            return []
        entries = await self._files.entries()
        own = sorted((one for one in entries if one.trail == status.trail), key=_first)
        ends = *map(_first, own[1:]), status.moved + 1
        pairs = zip(own, ends, strict=False)
        return [one for one, end in pairs if done < end - 1 and one.first <= status.moved]

    async def newest_first(self) -> Pages:
        status, waiting = await status_of(self._client), list[Record]()
        done, moved, end = status.moved, status.moved, status.last
        while done < end:
            status = await status_of(self._client, done)
            if status.moved > done:  # the leader has moved them meanwhile
                waiting, moved = [], status.moved
            waiting = [*waiting, *await self._among(status.lines)][-NEWEST_MAX:]
            done = max(done, status.moved) + len(status.lines) if status.lines else end
        yield waiting[::-1]
        for entry in reversed(await self._files.entries()):
            if entry.trail != status.trail or entry.first <= moved:
                yield (await self._in(entry))[::-1]
                await trio.lowlevel.checkpoint()


async def _merged(streams: list[Pages], key: Callable[[Record], int]) -> Pages:
    """Merge streams, and close them. Each keeps its own order, even if a clock has stepped back."""
    async with AsyncExitStack() as stack:
        heads = {await stack.enter_async_context(aclosing(one)): deque[Record]() for one in streams}
        while heads:
            for stream, head in list(heads.items()):
                while not head and (page := await anext(stream, None)) is not None:
                    head += page
                if not head:
                    del heads[stream]
            merged = list[Record]()
            while heads and all(heads.values()):
                merged.append(min(heads.values(), key=lambda head: key(head[0])).popleft())
            yield merged


def _time_ns(one: Record) -> int:
    return one.time_ns


def _first(entry: Entry) -> int:
    return entry.first


def _may_fit(entry: Entry, question: Question) -> bool:
    return entry.mtime_ns >= question.since_ns and entry.time_s * 10**9 <= question.until_ns


@dataclass
class Verdict:
    """What `verify` finds. `digests` has each file's SHA-256 in hex, and `last` our last one."""

    records: int = 0
    problems: list[str] = field(default_factory=list)
    digests: list[str] = field(default_factory=list)
    last: str = ""
    lasts: dict[int, str] = field(default_factory=dict)  # by shard


async def verify(client: Client) -> Verdict:
    """Have all records moved into files, and check these against each other and the masters.

    Each shard has a chain of its own. `last` is that of the first one.
    """
    whole, *others = [await _verify(shard) for shard in await client.clients()]
    whole.lasts[client.shards[0]] = whole.last
    for shard, own in zip(client.shards[1:], others, strict=True):
        whole.records += own.records
        whole.problems += (f"shard {shard}: {problem}" for problem in own.problems)
        whole.digests += own.digests
        whole.lasts[shard] = own.last
    return whole


async def _verify(client: Client) -> Verdict:
    status, clock, verdict = await status_of(client, moves=True), client.shared.env.clock, Verdict()
    with clock.move_on_after(MOVE_S):
        end = status.last
        while status.moved < end and not status.problem:
            await clock.sleep(0.1)
            status = await status_of(client, moves=True)
    verdict.problems += [f"records cannot be moved: {status.problem}"] * bool(status.problem)
    files, ends = TrailFiles(client), {status.trail: (status.expired, "")}
    for entry in sorted(await files.entries(), key=lambda one: (one.trail, one.first)):
        is_ours = entry.trail == status.trail
        if not is_ours or status.expired < entry.first <= status.moved:
            before = ends.get(entry.trail, (entry.first - 1, ""))
            ends[entry.trail] = await _check(files, entry, before, verdict)
    last, verdict.last = ends[status.trail]
    if last < status.moved:
        verdict.problems.append(f"the records {last + 1} to {status.moved} are missing")
    elif verdict.last not in ("", status.digest.hex()):
        verdict.problems.append("the last file was changed")
    return verdict


async def _check(
    files: TrailFiles, entry: Entry, before: tuple[int, str], verdict: Verdict
) -> tuple[int, str]:
    """Check a file against the last number and the digest of the one before. Returns its own."""
    name, (last, previous), problems = entry.name.decode(), before, verdict.problems
    if entry.first > last + 1:
        problems.append(f"the records {last + 1} to {entry.first - 1} are missing")
    try:
        head, lines, digest = await files.read(entry.name, entry.inode)
        found = Question(since_ns=-(2**63)).among(lines)
    except Failure as failure:
        if failure.code is not Code.BAD_MESSAGE:
            raise
        problems.append(f"{name} is damaged")
        return entry.first - 1, ""
    if entry.first <= last + 1 and previous not in ("", head.previous):
        problems.append(f"the file before {name} was changed")
    numbers = [one.number - entry.first for one in found]
    if numbers != list(range(len(found))) or head.last != entry.first + len(found) - 1:
        problems.append(f"{name} lacks records, or has foreign ones")
    problems += (f"record {one.number}: {one.detail}" for one in found if one.action == "gap")
    verdict.records += len(found)
    verdict.digests.append(digest.hex())
    return head.last, digest.hex()


def as_csv(one: Record, user: str) -> str:
    """Return a row for a spreadsheet, in which no text is a formula. The time is in UTC."""
    time = datetime.fromtimestamp(one.time_ns // 10**9, UTC).strftime("%Y-%m-%d %H:%M:%S")
    address = one.source if one.link else one.address
    texts = map(printable, (user, one.action, one.path, one.to, one.detail, address, one.via))
    user, *rest = ("'" * text.lstrip().startswith(_FORMULA) + text for text in texts)
    writer = csv.writer(line := io.StringIO(), quoting=csv.QUOTE_NONNUMERIC, lineterminator="")
    writer.writerow((time, user, one.uid, *rest))
    return line.getvalue()
