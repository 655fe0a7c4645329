"""`dfs class`: defines and lists storage classes, gives them to files, and has packing done now.

The leader checks a definition. `class_trees` works on paths, and `class_keys` makes key files.
"""

import errno
import os
import re
from collections.abc import Callable
from functools import partial
from typing import Any

import click
import trio
from msgspec.structs import asdict, replace

from dfs.admin import storage_classes
from dfs.admin.storage_classes import named
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import class_keys, class_returns, class_trees
from dfs.cli.operators.kms_options import ServiceChoice, service_options
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster, in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options, in_session, shard_filter
from dfs.client import Client, classes
from dfs.client.shards.clients import naming_shard
from dfs.config import units
from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, SECONDS_MAX, STANDARD_AFTER_S, Classes, StorageClass
from dfs.messages.common import ROOT, Attributes
from dfs.runtime.real import RealEnv

NO_SCHEDULE = (
    "there is no snapshot schedule, so only `dfs class apply` packs:"
    " add one with `dfs snapshot schedule --every 1d --keep 7`"
)
HELD = "data is dead only when no file, no snapshot and nothing in the trash has it"

json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group("class")
def command() -> None:
    """Store data that no longer changes on a fraction of the disks.

    A file's storage class says when its chunks are packed: deduplicated, compressed and, with
    enough chunkservers, erasure-coded. It may also name a tier, a key and an outside bucket. Packed
    files are read and written like any others.
    """


# -- definitions


def _time(_context: click.Context, _parameter: click.Parameter, value: str | None) -> int | None:
    if value is None or value.lower() == "never":
        return None if value is None else NEVER
    if value != "0" and (value[-1:].isdigit() or value.endswith("M")):
        raise click.BadParameter(f"{value!r} could mean anything: give s, min, h or d, as in 90d.")
    try:
        seconds = units.seconds(value)
    except ValueError as error:
        raise click.BadParameter(f"{error}, nor `never`.") from None
    if seconds > SECONDS_MAX:
        raise click.BadParameter("that is more than 100 years: say `never`.")
    return round(seconds)


def _period(context: click.Context, parameter: click.Parameter, value: str | None) -> int | None:
    """Like `_time`, for fields in which 0 stands for never."""
    seconds = _time(context, parameter, value)
    if seconds == 0:
        raise click.BadParameter("it has to be a second or more, or `never`.")
    return 0 if seconds == NEVER else seconds


def _idle(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> int | str | None:
    is_auto = value is not None and value.lower() == class_returns.AUTO
    return class_returns.AUTO if is_auto else _period(context, parameter, value)


def _code(
    _context: click.Context, _parameter: click.Parameter, value: str | None
) -> tuple[int, int] | None:
    if value is None or value.lower() == "auto":
        return None if value is None else (0, 0)
    found = re.fullmatch(r"([1-9][0-9]{0,2})\+([0-9]{1,3})", value)
    if found is None:
        raise click.BadParameter(f"{value!r} is neither `auto` nor a code such as 4+2 or 6+3.")
    return int(found[1]), int(found[2])


def _text(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    """Escape bytes that are not UTF-8, which no message can carry. The leader refuses the name."""
    return None if value is None else os.fsencode(value).decode(errors="backslashreplace")


def _definition[F: Callable[..., Any]](function: F) -> F:
    """Decorator: adds the name and the options of a class."""
    options: tuple[tuple[str, str, str, Any, str], ...] = (
        ("--after", "after_s", "TIME", _time, "Pack chunks of this age, or `never`; at first 1d."),
        ("--code", "code", "K+M", _code, "K pieces of data and M of parity; at first `auto`."),
        ("--tier", "tier", "LABEL", _text, "Put packs on the chunkservers with this `tier`."),
        ("--then", "then", "CLASS", _text, "The next class of files that nobody uses for --idle."),
        ("--idle", "idle_s", "TIME", _idle, "Such as 90d, or `auto`; `never` ends --then."),
        ("--erase-within", "erase_within_s", "TIME", _period, "Erase dead data by then."),
        ("--bucket", "bucket", "NAME", _text, "Put packs into this outside bucket; needs --key."),
        ("--key", "key", "NAME", _text, "Encrypt the data with this key, which can never change."),
    )
    allows = "Allow a code with M = 1, and --then from a class with a key to one without."
    function = click.option("--force", is_flag=True, help=allows)(function)
    function = class_returns.options(function)
    for flag, field, metavar, parse, about in reversed(options):
        function = click.option(flag, field, metavar=metavar, callback=parse, help=about)(function)
    return click.argument("name", callback=_text)(function)


@command.command("create")
@in_session
@shard_filter
@_definition
async def create_command(session: CommandSession, /, name: str, force: bool, **given: Any) -> None:
    """Make a class, as root or the owner of /. `dfs class set` gives it to files."""
    await _define(session, name, given, creates=True, force=force)


@command.command("change")
@in_session
@shard_filter
@_definition
async def change_command(session: CommandSession, /, name: str, force: bool, **given: Any) -> None:
    """Change the given settings of a class. An empty --tier or --bucket removes it.

    Existing packs follow in the background. With the code `auto` only `compact` recodes them.
    """
    if all(value is None for value in given.values()):
        raise click.UsageError("Say what to change, such as --after 7d or --code 6+3.")
    await _define(session, name, given, creates=False, force=force)


def _with(one: StorageClass, given: dict[str, Any], known: Classes) -> StorageClass:
    fields = {field: value for field, value in given.items() if value is not None}
    for field, suffix in (("key", ".key"), ("bucket", ".toml")):  # the name of its file will do
        if field in fields:
            fields[field] = fields[field].removesuffix(suffix)
    if "code" in fields:
        fields["k"], fields["m"] = fields.pop("code")
    if "then" in fields:
        fields["then"] = named(known.classes, fields["then"]).number
    elif fields.get("idle_s") == 0:
        fields["then"] = NEVER
    return replace(one, **class_returns.resolved(one, fields))


async def _define(
    session: CommandSession, name: str, given: dict[str, Any], *, creates: bool, force: bool
) -> None:
    """Shard 0 is the last, so that its files get no class that another shard has refused."""
    owns_all = session.caller.uid == (await session.tree.find(b"/")).uid
    caller = ROOT if owns_all else session.caller
    for shard in reversed(await session.client.clients()):
        with naming_shard(shard):
            known = await classes.listed(shard)
            old = StorageClass(0, name, STANDARD_AFTER_S) if creates else named(known.classes, name)
            one = _with(old, given, known)
            made = await classes.define(shard, one, caller, creates=creates, force=force)
    for warning in made.warnings:
        output.remark(f"warning: {warning}")
    output.line(f"class {one.name} {storage_classes.in_words(made.storage_class, known.classes)}")
    _warn_of_obstacles(await classes.listed(session.client), made.storage_class)
    if not known.has_schedule and one.after_s != NEVER:
        output.remark(f"note: {NO_SCHEDULE}")


def _warn_of_obstacles(known: Classes, one: StorageClass) -> None:
    for number, obstacle in known.obstacles:
        if number == one.number:
            output.remark(f"warning: data may not follow class {one.name} for now: {obstacle}")


@command.command("key")
@cluster_options
@click.argument("name")
@click.option("--dir", "directory", metavar="DIR", help="Instead of `keys` beside the key file.")
@click.option("--kms", "transit_key", metavar="TRANSIT_KEY", help="Wrap a new or existing key.")
@click.option("--unwrap", is_flag=True, help="Store a wrapped key in plain again.")
@service_options
def key_command(
    target: Target,
    name: str,
    directory: str | None,
    transit_key: str | None,
    unwrap: bool,
    service: ServiceChoice,
) -> int:
    """Make the file NAME.key on this machine, for `create --key NAME`, and print its path.

    Every chunkserver needs a copy in its `keys_dir`. Without the key, packed files are lost.

    With --kms the file is of no use without the key management service. Repeat the command after
    the transit key was rotated: that rewraps the same key.
    """
    if transit_key is not None and unwrap:
        raise click.UsageError("Give either --kms or --unwrap.")
    if transit_key is not None or unwrap:
        path = _change_wrapping(target, name, directory, transit_key, service)
    elif any(service):
        raise click.UsageError("--kms-file and --token-file need --kms or --unwrap.")
    else:
        path = class_keys.make(name, directory, "" if directory else target.settings().key_file)
    output.line(path)
    output.remark("copy it into `keys_dir` of every chunkserver, readable for the server's user")
    output.remark("keep a backup outside the cluster: without this file, the data is lost")
    return Exit.OK


def _change_wrapping(
    target: Target,
    name: str,
    directory: str | None,
    transit_key: str | None,
    service: ServiceChoice,
) -> str:
    """Wrap the key, or unwrap it if `transit_key` is None. Returns the file's path."""
    from dfs.cli.operators.class_key_wrapping import KeyFile  # only this needs an HTTP client

    needs_no_cluster = directory and service.kms_file and not target.config_path
    settings = None if needs_no_cluster else target.settings()
    file = KeyFile(RealEnv("cli"), name, directory, settings, service)
    trio.run(file.unwrap if transit_key is None else partial(file.wrap, transit_key))
    return file.path


# -- listing


@command.command("list")
@in_session
@shard_filter
@click.argument("paths", metavar="[PATH]...", nargs=-1)
@json_option
async def list_command(session: CommandSession, paths: tuple[str, ...], as_json: bool) -> int:
    """Show all classes and what they hold, or the class of each PATH.

    plain: the data that is packed. waiting: the data that is not, and has whole copies. stored:
    what the packs take of disks or buckets. dead: the part of that which `compact` would free. Data
    in snapshots and in the trash counts too; the small files on the masters do not.
    """
    if paths:
        return await _list_paths(session, paths, as_json)
    known = await classes.summed(session.client)
    found = {"classes": _as_dicts(known), "has_schedule": known.has_schedule}
    output.result(found, storage_classes.class_table(known), as_json)
    for one, use in zip(known.classes, known.uses, strict=True):
        if use.problem and not as_json:
            output.remark(f"warning: the last job of class {one.name} has failed: {use.problem}")
    if not (known.has_schedule or as_json):
        output.remark(f"note: {NO_SCHEDULE}")
    return Exit.OK


async def _list_paths(session: CommandSession, paths: tuple[str, ...], as_json: bool) -> int:
    known = await classes.listed(session.client)
    outcome, found = Outcome(), list[tuple[bytes, str, str | None]]()
    for path in await all_in_cluster(session, paths):
        with outcome.attempt():
            inode = await session.tree.find(path)
            number = await classes.number_in(session.client, inode, session.client.shards[0])
            name = storage_classes.name_of(known.classes, number)
            found.append((path, name, await _home_name(session.client, inode)))
    rows = [[name, output.shown(path)] for path, name, _ in found]
    dicts = [
        {"path": os.fsdecode(path), "class": name} | ({"moved_from": home} if home else {})
        for path, name, home in found
    ]
    output.result(dicts, output.table(rows), as_json)
    return outcome.exit_code()


async def _home_name(client: Client, file: Attributes) -> str | None:
    home = await classes.home_of(client, file)
    if home is None:
        return None
    return (await classes.names(await client.client_of(file.inode))).get(home)


def _as_dicts(known: Classes) -> list[dict[str, Any]]:
    return [
        {
            "name": one.name,
            "after_s": None if one.after_s == NEVER else one.after_s,
            "chosen_code": f"{one.k}+{one.m}" if one.k else "auto",
            "tier": one.tier or None,
            "then": None if one.then == NEVER else storage_classes.name_of(known.classes, one.then),
            "idle_s": None if one.hot_bytes else one.idle_s or None,
            **class_returns.as_dict(one),
            "erase_within_s": one.erase_within_s or None,
            "bucket": one.bucket or None,
            "key": one.key or None,
            **asdict(use),
        }
        for one, use in zip(known.classes, known.uses, strict=True)
    ]


# -- files


@command.command("set")
@in_session
@click.argument("name", metavar="CLASS")
@click.argument("paths", metavar="PATH...", nargs=-1, required=True)
@click.option("-r", "--recursive", is_flag=True, help="Also all that is below a directory.")
@click.option(
    "--return-to", metavar="CLASS", help="Only for files: they return there when used. Needs root."
)
@click.option("--force", is_flag=True, help="Also where that takes away the key of a class.")
async def set_command(
    session: CommandSession,
    name: str,
    paths: tuple[str, ...],
    recursive: bool,
    force: bool,
    return_to: str | None = None,
) -> int:
    """Give files or directories a class. Their owner and root may.

    New files get the class of their directory. Data follows in the background, or with `apply`.
    Removed files in snapshots or the trash keep their old class, and so does a copy's data while a
    file of another class shares it. Old S3 versions follow if the key changes. A file that idleness
    has moved no longer returns, even if it has that class already.

    What has a class with a key gets one without a key only with --force.
    """
    known = await classes.listed(session.client)
    one, outcome = named(known.classes, name), Outcome()
    home = None if return_to is None else class_returns.home_for(one, return_to, known.classes)
    _warn_of_obstacles(known, one)
    for path in await all_in_cluster(session, paths, "setting"):
        await class_trees.set_class(
            session, path, one.number, outcome, recursive=recursive, home=home, force=force
        )
    return outcome.exit_code()


@command.command("apply")
@in_session
@click.argument("path")
async def apply_command(session: CommandSession, path: str) -> int:
    """Pack the files at and below PATH now, whatever their age, and wait.

    Files of a class that never packs are unpacked. This takes a snapshot and removes it at once, so
    writers pause for a moment. The old copies leave the disks some minutes later. Only for / does
    it include what snapshots and the trash alone still hold. It fails for each file whose data
    has to stay in another class, and names the snapshots that keep encrypted files in plain text.
    """
    top, outcome = await in_cluster(session, path, "setting"), Outcome()
    numbers = await class_trees.apply(session, top, outcome)
    known, said = await classes.summed(session.client), False
    for one, use in zip(known.classes, known.uses, strict=True):
        if (numbers is None or one.number in numbers) and (use.plain_bytes or use.waiting_bytes):
            output.line(storage_classes.saving(one, use))
            said = True
    if not (said or outcome.failed):
        output.line("nothing to pack: files of up to 16 KiB stay with the masters")
    return outcome.exit_code()


@command.command("compact")
@in_session
@shard_filter
@click.argument("name", metavar="[CLASS]", required=False)
async def compact_command(session: CommandSession, name: str | None) -> None:
    """Rewrite all packs that have dead data or an outdated code, and wait.

    Data is dead once no file, no snapshot and nothing in the trash has it. Without this command,
    packs are rewritten when over 5 % of a class is dead. It also rewrites the chunks that are not
    packed and keep over 5 % of overwritten or truncated data, waits for the deletions in outside
    buckets, and says what still keeps removed data.
    """
    for shard in await session.client.clients():
        with naming_shard(shard):
            await _compact(shard, name, f"shard {shard.shard}: " * (len(session.client.shards) > 1))


async def _compact(client: Client, name: str | None, label: str) -> None:
    known = await classes.listed(client, counts=True)
    chosen = known.classes if name is None else (named(known.classes, name),)
    numbers = [one.number for one in chosen]
    with class_trees.progress("compacting", "pack") as show:
        left = await classes.compact(client, numbers, show)
    if left.problem:
        raise Failure(Code.ERRNO, left.problem, errno=errno.EBUSY)
    found = known, await classes.listed(client, counts=True)
    before, after = (sum(u.stored_bytes for u in k.uses if u.number in numbers) for k in found)
    sizes = output.human_bytes(after), output.human_bytes(before)
    output.line(f"{label}packs take {sizes[0]}, and took {sizes[1]} before; {HELD}")
    for keeper in left.keepers:
        output.line(keeper)
