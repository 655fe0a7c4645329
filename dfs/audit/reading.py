"""Answers questions from the trail's files and from the masters' queue, and verifies the files."""

from __future__ import annotations

import csv
import io
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

import msgspec
import trio

from dfs.audit import records
from dfs.audit.files import Entry, TrailFiles
from dfs.audit.records import Record
from dfs.client import Client
from dfs.errors import Code, Failure, printable
from dfs.messages.audit import TOO_EARLY, AuditStatus, GetAudit
from dfs.upgrade.levels import OFFICE

FOLLOW_S, MOVE_S = 0.5, 30.0
NEWEST_MAX = 50_000
CSV_HEAD = "time,user,uid,action,path,to,detail,address,via"
_FORMULA = ("=", "+", "-", "@")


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
    if client.shared.sessions.level < OFFICE:
        raise Failure(Code.CONFIG, TOO_EARLY)
    return await client.cluster_call(GetAudit(after, moves), AuditStatus)


async def oldest_first(
    client: Client, question: Question, *, follows: bool = False
) -> AsyncGenerator[list[Record], None]:
    """Yield the records that fit, each once. Other sites' trails come first."""
    files, status = TrailFiles(client), await status_of(client)
    done, end = 0, status.last
    for entry in await files.entries():
        if entry.trail != status.trail and _may_fit(entry, question):
            yield question.among((await files.read(entry.name, entry.inode)).lines)
    while follows or done < end:
        status = await status_of(client, done)
        if done < status.moved:
            own = sorted(
                (one for one in await files.entries() if one.trail == status.trail), key=_first
            )
            for entry, following in zip(
                own, (*map(_first, own[1:]), status.moved + 1), strict=False
            ):
                if (
                    done < following - 1
                    and entry.first <= status.moved
                    and _may_fit(entry, question)
                ):
                    lines = (await files.read(entry.name, entry.inode)).lines
                    yield [one for one in question.among(lines) if one.number > done]
        yield question.among(status.lines)
        done = max(done, status.moved) + len(status.lines)
        if not status.lines:
            if not follows:
                return
            await client.shared.env.clock.sleep(FOLLOW_S)


async def newest_first(client: Client, question: Question) -> AsyncGenerator[list[Record], None]:
    """Yield the records that fit, as far as they exist now. `NEWEST_MAX` of them are sure."""
    files, status, waiting = TrailFiles(client), await status_of(client), list[Record]()
    done, moved, end = status.moved, status.moved, status.last
    while done < end:
        status = await status_of(client, done)
        if status.moved > done:  # the leader has moved them meanwhile
            waiting, moved = [], status.moved
        waiting = [*waiting, *question.among(status.lines)][-NEWEST_MAX:]
        done = max(done, status.moved) + len(status.lines) if status.lines else end
    yield waiting[::-1]
    for entry in reversed(await files.entries()):
        if (entry.trail != status.trail or entry.first <= moved) and _may_fit(entry, question):
            yield question.among((await files.read(entry.name, entry.inode)).lines)[::-1]
            await trio.lowlevel.checkpoint()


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


async def verify(client: Client) -> Verdict:
    """Have all records moved into files, and check these against each other and the masters."""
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
