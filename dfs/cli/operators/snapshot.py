"""`dfs snapshot`: takes, lists, compares and removes snapshots, and sets their schedules."""

import errno
import os
import posixpath
import stat
from typing import Any

import click

from dfs.admin.alerts import of_all_shards, remedy, rewind_command, what_happened
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import Seconds
from dfs.cli.outcome import Outcome
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options, in_session, shard_filter
from dfs.cli.times import localized
from dfs.client import Client, diff, snapshots
from dfs.client.alerts import dismiss
from dfs.client.changed_ranges import Delta, changed_ranges
from dfs.client.feed import Cursor, Positions, positions_text
from dfs.client.shards import diffs
from dfs.errors import Code, Failure, ignoring
from dfs.layout import NAME_MAX_BYTES
from dfs.messages.alerts import Alert
from dfs.messages.snapshots import Schedule, Snapshot
from dfs.rules.namespace.shard_inodes import shard_of

EVERY_MIN_S, EVERY_MAX_S, KEEP_MAX = 60, 3660 * 86_400, 10_000
SIGNS = {"added": "+", "removed": "-", "changed": "M"}

json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group("snapshot")
def command() -> None:
    """Keep the whole file system as it is at one moment.

    A snapshot is read-only, and stands in /.snapshots/NAME on every mount. Copy from there to
    restore. It takes space only for what changes afterwards. Only root may compare snapshots or
    change who gets into them.
    """


def _new_name(_context: click.Context, _parameter: click.Parameter, value: str | None) -> bytes:
    name = os.fsencode(value or "")
    if value in ("", ".", "..") or b"/" in name or len(name) > NAME_MAX_BYTES:
        raise click.BadParameter(f"it has to be a file name: 1 to {NAME_MAX_BYTES} bytes, no `/`.")
    return name


@command.command("create")
@shard_filter
@in_session
@click.argument("name", required=False, callback=_new_name)
@json_option
async def create_command(session: CommandSession, name: bytes, as_json: bool) -> None:
    """Take a snapshot, and print its name. Without NAME it is named after the time in UTC.

    It has all that programs had written before, on any mount, synced or not. Writers pause for a
    moment. A client that does not answer loses its session, and is named. Then the exit code is 4.
    """
    made = await snapshots.create(session.client, name, lambda s: output.remark(f"{s} ..."))
    assert made.snapshot is not None
    for client in made.silent:
        output.fall_short(f"{client} did not answer; its last changes may be missing")
    for inode in made.unended:
        output.fall_short(f"inode {inode} may lack the last appends of a dead client")
    if as_json:
        lacking = {"silent": made.silent, "unended": made.unended}
        output.emit_json({**_as_dict(made.snapshot), **lacking})
    else:
        output.line(output.shown(made.snapshot.name))


@command.command("list")
@shard_filter
@in_session
@json_option
async def list_command(session: CommandSession, as_json: bool) -> None:
    """List the snapshots, the oldest first. Those that a shard lacks are marked as incomplete."""
    found = await snapshots.listed(session.client)
    missing = await snapshots.missing_shards(
        session.client, found, lambda failure: output.fall_short(failure.message)
    )
    if as_json:
        cursors = await _cursors(session.client)
        listed = [_as_dict(one) | {"cursor": cursors.get(one.name)} for one in found.snapshots]
        if len(session.client.shards) > 1:
            for fields, one in zip(listed, found.snapshots, strict=True):
                fields["missing_shards"] = missing[one.name]
        output.emit_json(listed[::-1])
    elif found.snapshots:
        rows = [_as_row(one, missing[one.name]) for one in reversed(found.snapshots)]
        output.lines(output.table([["name", "taken", "by"], *rows]))
    else:
        output.remark("there are no snapshots")
    if found.going and not as_json:
        output.remark(f"the space of {output.counted(found.going, 'snapshot')} is being freed")


async def _cursors(client: Client) -> dict[bytes, str]:
    """Return the snapshots' cursors by name, with a position for each shard that has one."""
    positions: dict[bytes, Positions] = {}
    for shard in await client.clients(lambda _: None):
        for one in (await snapshots.listed(shard)).snapshots:
            if one.cursor is not None:
                positions.setdefault(one.name, {})[shard.shard] = Cursor(*one.cursor)
    return {name: positions_text(at) for name, at in positions.items()}


def _as_row(one: Snapshot, missing_shards: list[int]) -> list[str]:
    by = f"schedule {_interval(one.every_s)}" if one.every_s else one.occasion or "command"
    if missing_shards:
        by += f"; incomplete: not in shard {', '.join(map(str, missing_shards))}"
    if one.erased_ns:
        by += f"; changed by an erasure on {output.timestamp(one.erased_ns)}"
    return [output.shown(one.name), output.timestamp(one.taken_ns), by]


def _as_dict(one: Snapshot) -> dict[str, Any]:
    return {
        "name": os.fsdecode(one.name),
        "number": one.number,
        "taken_ns": one.taken_ns,
        "every_s": one.every_s or None,
        "cursor": None if one.cursor is None else str(Cursor(*one.cursor)),
        "erased_ns": one.erased_ns or None,
        "occasion": one.occasion or None,
    }


@command.command("remove")
@shard_filter
@in_session
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
async def remove_command(session: CommandSession, names: tuple[str, ...]) -> int:
    """Remove snapshots for good. What only they have is freed in the background."""
    outcome, found = Outcome(), await snapshots.listed(session.client)
    for name in dict.fromkeys(names):
        with outcome.attempt():
            await snapshots.remove(session.client, snapshots.named(found, os.fsencode(name)))
    return outcome.exit_code()


@command.command("alerts")
@in_session
@json_option
async def alerts_command(session: CommandSession, as_json: bool) -> None:
    """List the alerts about mass changes, each with the command that undoes the change.

    An alert protects the last snapshot from before the change. It ends after 7 days.
    """
    from dfs.cli.operators.accounts import registry_of
    from dfs.gateway.accounts.accounts import Names

    found = await of_all_shards(session.client, lambda f: output.fall_short(f.message))
    if as_json:
        output.emit_json([_alert_as_dict(id, one) for id, one in found.items()])
    elif not found:
        output.remark("there are no alerts")
    else:
        names = Names(registry_of(session).accounts)
        for id, one in found.items():
            person = await names.of(one.uid, one.began_ns)
            output.lines([f"{id}: {localized(what_happened(one, person))}", f"  {remedy(one)}"])


def _alert_as_dict(id: str, one: Alert) -> dict[str, Any]:
    return {
        "id": id,
        "client": one.client,
        "session": f"{one.session:#x}",
        "uid": one.uid,
        "path": os.fsdecode(one.path) or None,
        "paths": [os.fsdecode(path) for path in one.paths if path],
        "owners": list(one.owners),
        "files": one.files,
        "began_ns": one.began_ns,
        "last_ns": one.last_ns,
        "snapshot": os.fsdecode(one.protected_name) or None,
        "command": rewind_command(one) or None,
    }


@command.command("dismiss")
@in_session
@click.argument("ids", metavar="ALERT...", nargs=-1, required=True)
async def dismiss_command(session: CommandSession, ids: tuple[str, ...]) -> int:
    """End alerts about mass changes. The snapshots that they protect may then expire at once."""
    outcome = Outcome()
    for id in dict.fromkeys(ids):
        with outcome.attempt():
            await dismiss(session.client, id)
    return outcome.exit_code()


@command.command("schedule")
@cluster_options
@click.option(
    "--every",
    type=Seconds(EVERY_MIN_S, EVERY_MAX_S),
    metavar="TIME",
    help="The interval, such as 15m, 1h or 7d. It names the schedule.",
)
@click.option("--keep", type=click.IntRange(1, KEEP_MAX), metavar="N", help="The newest N stay.")
@click.option("--off", is_flag=True, help="End that schedule. Its snapshots stay.")
@click.option(
    "--if-changed",
    is_flag=True,
    help="Only if files have changed. These expire after N intervals, and go first for space.",
)
@json_option
def schedule_command(
    target: Target,
    every: float | None,
    keep: int | None,
    off: bool,
    as_json: bool,
    if_changed: bool = False,
) -> int:
    """Add, change or end a schedule, and show all of them.

    `--every 1h --keep 24` takes a snapshot at each full hour, and removes the oldest one of 25.
    When space is short, scheduled snapshots are removed earlier.

    Times are in UTC, so 1d is due at midnight. Only the default schedules count from the creation
    of the cluster. A second snapshot in one minute ends in -2. A failed snapshot is tried again
    after a minute, and one is taken in place of all that were missed without a leader.
    """
    if (keep is not None) + off != (every is not None):
        raise click.UsageError("Say --every TIME with either --keep N or --off.")
    if if_changed and keep is None:
        raise click.UsageError("--if-changed goes with --every and --keep.")

    async def work(session: CommandSession) -> int:
        if every is not None:
            await _set_schedule(session, round(every), keep or 0, if_changed)
        _show_schedules((await snapshots.listed(session.client)).schedules, as_json=as_json)
        return Exit.OK

    return target.run(work)


async def _set_schedule(session: CommandSession, every_s: int, keep: int, if_changed: bool) -> None:
    if not keep and all(
        one.every_s != every_s for one in (await snapshots.listed(session.client)).schedules
    ):
        text = f"there is no schedule {_interval(every_s)}; `dfs snapshot schedule` shows all"
        raise Failure(Code.CONFIG, text)
    await snapshots.schedule(session.client, every_s, keep, if_changed=if_changed)


def _show_schedules(schedules: tuple[Schedule, ...], *, as_json: bool) -> None:
    rows = [[_interval(s.every_s), str(s.keep), _next(s)] for s in schedules]
    if as_json:
        output.emit_json(schedules)
    elif rows:
        output.lines(output.table([["every", "keep", "next"], *rows], right=frozenset({1})))
    else:
        output.line("there is no schedule")


def _next(schedule: Schedule) -> str:
    return output.timestamp(schedule.due_ns) + ", if files have changed" * schedule.if_changed


def _interval(every_s: int) -> str:
    """Format an interval exactly, as `--every` takes it."""
    units = (86_400, "d"), (3600, "h"), (60, "m"), (1, "s")
    return next(f"{every_s // size}{unit}" for size, unit in units if every_s % size == 0)


@command.command("access")
@in_session
@click.argument("who", type=click.Choice(["root", "all"]), required=False)
@json_option
async def access_command(session: CommandSession, who: str | None, as_json: bool) -> None:
    """Set or show who gets into snapshots.

    With `all`, users read there what they could read when the snapshot was taken, and may read now.
    """
    if who is not None:
        _must_be_root(session, "changes the access to snapshots")
        await snapshots.set_access(session.client, root_only=who == "root")
    now = "root" if (await snapshots.listed(session.client)).root_only else "all"
    output.result({"access": now}, [now], as_json)


@command.command("diff")
@shard_filter
@in_session
@click.argument("start", metavar="A")
@click.argument("end", metavar="[B]", required=False)
@click.option("--path", metavar="PATH", help="Only this path, and what is below it.")
@click.option("--renames", is_flag=True, help="Say where a name has come from; JSON gets inodes.")
@click.option("--ranges", is_flag=True, help="Say which bytes differ. That reads changed chunks.")
@json_option
async def diff_command(
    session: CommandSession,
    start: str,
    end: str | None,
    as_json: bool,
    path: str | None = None,
    renames: bool = False,
    ranges: bool = False,
) -> None:
    """List the paths that differ from snapshot A to snapshot B, or to the present.

    + is added, - removed, M changed. What was renamed is removed at one path and added at another.

    A directory counts as changed if its owner, permissions or attributes have. A comparison with
    the present is not atomic, and misses uncommitted changes. If files were changed in place, all
    names are scanned to find their paths.

    Ranges are blocks of 64 KiB; in JSON, pairs of offset and length. After a volume has moved, all
    its files count as changed, and have no ranges.
    """
    _must_be_root(session, "compares snapshots")
    client = session.client
    before = diffs.Side(client, os.fsencode(start))
    after = diffs.Side(client, None if end is None else os.fsencode(end))
    given = b"" if path is None else await in_cluster(session, path)
    top = posixpath.join(posixpath.normpath(b"/" + given.lstrip(b"/")), b"")
    listed = []
    for found in await diffs.details(client, before, after, top):
        one = found if renames else found._replace(origin=b"")
        listed.append((one, await _ranges(client, before, after, one) if ranges else None))
    fields = [_detail_as_dict(*one, renames=renames) for one in listed]
    output.result(fields, [_detail_as_line(*one) for one in listed], as_json)


async def _ranges(
    client: Client, start: diffs.Side, end: diffs.Side, one: diff.Detail
) -> Delta | None:
    """Compare a file with what it was at its origin, or else with what had its name."""
    before = one.after if one.origin else one.before
    if not (before and one.after and stat.S_ISREG(one.difference.mode)):
        return None
    if shard_of(before) != shard_of(one.after):  # chunks' handles repeat between shards
        return None
    shard, old = await client.client_of(before), await start.inode(before)
    with ignoring(errno.ENOENT, errno.ESTALE):  # it is removed meanwhile
        if stat.S_ISREG((await shard.attributes(old)).mode):
            return await changed_ranges(shard, old, await end.inode(one.after))
    return None


def _detail_as_dict(one: diff.Detail, delta: Delta | None, *, renames: bool) -> object:
    path, how, mode = one.difference
    fields: dict[str, Any] = {"path": os.fsdecode(path), "how": how, "kind": output.kind(mode)}
    if renames:
        fields |= {"inode": one.after or one.before, "from": os.fsdecode(one.origin) or None}
    return fields if delta is None else fields | delta._asdict()


def _detail_as_line(one: diff.Detail, delta: Delta | None) -> str:
    path, how, mode = one.difference
    parts = [f"{SIGNS[how]} {output.shown(path.rstrip(b'/'))}{'/' * stat.S_ISDIR(mode)}"]
    if one.origin:
        parts.append(f"(from {output.shown(one.origin)})")
    if delta is not None:
        parts += [f"[{at}, {at + length})" for at, length in delta.ranges]
        parts.append(f"size {delta.size_bytes}")
    return "  ".join(parts)


def _must_be_root(session: CommandSession, does: str) -> None:
    if session.caller.uid != 0:
        raise Failure(Code.ERRNO, f"only root {does}: try it with sudo", errno=errno.EPERM)
