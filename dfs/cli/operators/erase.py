"""`dfs erase`: removes paths or a person from the present and all history."""

import errno
import socket

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import erasure_text
from dfs.cli.operators.accounts import registry_of
from dfs.cli.operators.erasure import follow, is_at_this_site, must_be_administrator, show
from dfs.cli.paths import all_in_cluster
from dfs.cli.target import CommandSession, in_session, shard_filter
from dfs.client.shards.erasures import Erasing
from dfs.errors import Code, Failure
from dfs.gateway.identity.erasure import to_erase
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.erasure import ErasurePlan, Place, PlanErasure, check_id, names_in
from dfs.messages.mirror import Role

PATIENCE_S = 10.0  # for snapshots and open files, without --wait


@click.command("erase")
@shard_filter
@in_session
@click.argument("paths", metavar="[PATH]...", nargs=-1)
@click.option("--user", metavar="NAME", help="Erase this person: account, home, comments and keys.")
@click.option("--id", default="", help="The erasure's name, such as case-17. It is never erased.")
@click.option("--dry-run", is_flag=True, help="Only show what it would take.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--now", is_flag=True, help="Clean packs, caches and dumps at once, not in a week.")
@click.option("--wait", is_flag=True, help="Wait until nothing is pending at this site.")
@click.option("--missing-ok", is_flag=True, help="Clean even if nothing has that path any more.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
async def command(
    session: CommandSession,
    paths: tuple[str, ...],
    user: str | None,
    id: str,
    dry_run: bool,
    yes: bool,
    now: bool,
    wait: bool,
    missing_ok: bool,
    as_json: bool,
) -> int:
    """Erase files or a person for good: from the present, the trash and all snapshots.

    It first shows what it will take, and asks. Nothing brings that back. The masters then do the
    work, and `dfs erasure ID` reports what is left. The exit code is 4 while anything is pending or
    kept. Use the same ID to add paths later, and to repeat the erasure at a mirror.
    """
    if not id and not dry_run:
        raise click.UsageError("Give the erasure a name with --id, or use --dry-run.")
    if not (paths or user or id):
        raise click.UsageError("Give a PATH, or --user NAME.")
    must_be_administrator(session, (await session.tree.find(b"/")).uid)
    asked = await _request(session, paths, user, id)
    erasing = Erasing(session.client, asked)
    plan = await erasing.plan()
    lines = list(erasure_text.plan_lines(asked.paths, plan))
    if asked.person is not None:
        lines.insert(1, f"  the account of uid {asked.person.uid}, its keys, shares and comments")
    if dry_run:
        output.result(erasure_text.plan_json(asked.paths, plan), lines, as_json)
    _check(asked, plan, missing_ok=missing_ok)
    if dry_run:
        return Exit.OK
    for line in lines:
        output.remark(line)
    if not yes:
        output.confirm("Erase this for good?", "Add --yes to erase without a question.")
    via = f"command line on {socket.gethostname()}"
    await erasing.begin(is_urgent=now, uid=session.caller.uid, via=via)
    await follow(session, id, is_at_this_site if wait else lambda one: one.place == Place.FILES)
    with session.env.clock.move_on_after(PATIENCE_S):
        await follow(session, id, lambda one: one.place == Place.OPEN_FILES, is_quiet=True)
    return await show(session, id, as_json=as_json)


async def _request(
    session: CommandSession, texts: tuple[str, ...], user: str | None, id: str
) -> PlanErasure:
    if id:
        check_id(id)
    paths, person = await all_in_cluster(session, texts, "any"), None
    if user is not None and await _is_mirror(session):
        output.remark("the person is the one whom the source has erased under this id")
    elif user is not None:
        person, home = await to_erase(registry_of(session), user)
        paths += [home] * bool(home)
        if not home:
            output.remark(f"no home of {user} is known: if there was one, give its path as well")
    checked = (b"/" + b"/".join(names_in(path)) for path in paths)
    return PlanErasure(tuple(dict.fromkeys(checked)), id, person)


async def _is_mirror(session: CommandSession) -> bool:
    status = await session.client.cluster_call(GetClusterStatus(), ClusterStatus)
    return status.mirror is not None and status.mirror.site.role == Role.MIRROR


def _check(asked: PlanErasure, plan: ErasurePlan, *, missing_ok: bool) -> None:
    if plan.refusal:
        raise Failure(Code.ERRNO, plan.refusal, errno=errno.EPERM)
    if missing_ok:
        return
    if plan.missing:
        text = f"{erasure_text.path_text(plan.missing[0])} is not in the present, the trash or a"
        text += " snapshot: check the path, or add --missing-ok to clean up after its removal"
        raise Failure(Code.ERRNO, text, errno=errno.ENOENT)
    if not (asked.paths or asked.person or plan.is_repeated):
        text = f"no erasure {asked.id} is known here: give a path, or wait until the mirror has it"
        raise Failure(Code.CONFIG, text)
