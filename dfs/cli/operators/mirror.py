"""`dfs mirror`: keeps a read-only copy at a second site, and changes which site is writable."""

import os
import secrets
import sys
from contextlib import suppress
from functools import partial
from typing import Any

import click

from dfs.admin.health import mirror_health
from dfs.admin.health.findings import State
from dfs.cli import output, sizes
from dfs.cli.exits import Exit
from dfs.cli.target import CommandSession, Target, in_each_shard, shard_options
from dfs.client import snapshots
from dfs.config import units
from dfs.config.key_file import Keyring
from dfs.errors import Code, Failure
from dfs.messages.mirror import (
    Demote,
    Depth,
    EndMirror,
    Follow,
    GetMirror,
    MirrorStatus,
    PauseMirror,
    Promote,
    Role,
    Verify,
)
from dfs.net.rpc.codec import Message
from dfs.runtime.real.addresses import split_address

PORT = 7010
LOOK_S, PROGRESS_S = 0.25, 10.0
ARRIVES_S = 20.0  # for which `promote` waits for a demoted source's last state, while nothing moves
SPAN_MAX_S = 100 * 365 * 86_400
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group("mirror")
def command() -> None:
    """Keep a read-only copy of the cluster at a second site, and switch over to it.

    `dfs mirror run` runs at both sites. `dfs mirror follow` makes an empty cluster the mirror.
    docs/operate/backup.md has the steps, also those for a disaster.
    """


@command.command("key")
def key_command() -> None:
    """Print a new link key. Whoever has it can read all files, and the secrets of S3."""
    output.line(secrets.token_hex(32))


def _address(_context: click.Context, _parameter: click.Parameter, text: str) -> str:
    address = f"0.0.0.0{text}" if text.startswith(":") else text
    try:
        split_address(address)
    except ValueError, OSError:
        raise click.BadParameter(f"say HOST:PORT, such as site-b.example.org:{PORT}.") from None
    return address


@command.command("run")
@shard_options
@click.option(
    "--listen", default=f":{PORT}", show_default=True, metavar="[HOST]:PORT", callback=_address
)
@click.option(
    "--peer",
    required=True,
    metavar="HOST:PORT",
    callback=_address,
    help="Where `dfs mirror run` of the other site listens.",
)
@click.option("--link-key", required=True, metavar="FILE", help="From `dfs mirror key`.")
@click.option(
    "--limit",
    default="0",
    metavar="SIZE",
    help="The most that a mirror gets a second; 0: no limit.",
)
@click.option("--verbose", is_flag=True, help="Log debug lines too.")
def run_command(
    target: Target, listen: str, peer: str, link_key: str, limit: str, verbose: bool
) -> None:
    """Run this site's end of the link in the foreground until SIGTERM."""
    from dfs.daemon.process import log_as, run_process
    from dfs.daemon.reloading import Reloading
    from dfs.mirror import process
    from dfs.runtime.real import RealEnv
    from dfs.runtime.real.sd_notify import Ready

    reloading = Reloading(partial(target.settings, log_level="debug" if verbose else None))
    link_key = os.path.abspath(os.path.expanduser(link_key))
    try:
        keyring = Keyring.load(link_key)
    except Failure as failure:
        raise Failure(Code.CONFIG, f"{failure.message} (`dfs mirror key` makes one)") from None
    wanted = process.Wanted(listen, peer, keyring, sizes.size(limit.removesuffix("/s")))
    if set(keyring.keys) & set(Keyring.load(reloading.config.key_file).keys):
        text = "the link key is this cluster's key, so the other site could change everything here"
        raise Failure(Code.CONFIG, f"{text}: make one with `dfs mirror key`")
    log_as("mirror", reloading.config)
    env = RealEnv("mirror")
    serve = partial(process.run, env, reloading.config, wanted, task_status=Ready())
    sys.exit(run_process(serve, reload=partial(reloading.again, env)))


async def _ask(session: CommandSession, message: Message) -> MirrorStatus:
    return await session.client.cluster_call(message, MirrorStatus, may_last=True)


async def _splits(session: CommandSession) -> set[bytes]:
    listed = await snapshots.listed(session.client)
    return {one.name for one in listed.snapshots if one.name.startswith(b"split-")}


def _span(_context: click.Context, _parameter: click.Parameter, text: str | None) -> int | None:
    """A number without a unit is refused: `--keep 90` would end the protection by snapshots."""
    if text is None:
        return None
    with suppress(ValueError):
        if text[-1:].isalpha() and 1 <= (seconds := units.seconds(text)) <= SPAN_MAX_S:
            return round(seconds)
    raise click.BadParameter("say a time with its unit (s, m, h or d), such as 30d.")


@command.command("follow")
@in_each_shard
@click.option(
    "--keep",
    metavar="TIME",
    callback=_span,
    help="Keep a snapshot for so long after the source removed it [30d].",
)
@click.option(
    "--serve-for",
    metavar="TIME",
    callback=_span,
    help="Gateways answer 503 if the mirror is further behind [2h].",
)
@click.option(
    "--set-aside", is_flag=True, help="Keep this cluster's files in a snapshot, and replace them."
)
async def follow_command(
    session: CommandSession, keep: int | None, serve_for: int | None, set_aside: bool
) -> None:
    """Make this cluster the read-only mirror of the other site, or change a mirror's settings.

    It has to be empty, unless you say --set-aside. Its mounts and gateways lose their sessions.
    """
    token = 1 + secrets.randbits(62) if set_aside else 0
    before = await _splits(session)
    status = await _ask(session, Follow(session.client.session, keep, serve_for, token))
    made = sorted(await _splits(session) - before, reverse=True)
    for name in made:
        what = "the other site had" if name.startswith(b"split-base") else "was here"
        output.line(f"snapshot {output.shown(name)} keeps what {what}")
    if len(made) == 1:
        output.remark("no snapshot has the last common state: compare that one with the other site")
    output.line("this cluster is a read-only mirror; `dfs mirror status` shows how far it is")
    if mirror_health.link_of(status) is None:
        output.remark("start `dfs mirror run` at both sites, unless it runs")


@command.command("demote")
@in_each_shard
async def demote_command(session: CommandSession) -> None:
    """Make the source read-only, so that the mirror can take over without any loss.

    All that programs have written comes along. Their later writes fail with EROFS.
    """
    await _ask(session, Demote())
    output.line("this site is read-only now: run `dfs mirror promote` at the other one")


@command.command("promote")
@in_each_shard
@click.option("--force", is_flag=True, help="The other site is lost: go on with what has arrived.")
async def promote_command(session: CommandSession, force: bool) -> None:
    """Make the mirror writable. Without --force it waits for a demoted source's last state."""
    before = await _ask(session, GetMirror())
    if before.site.role == Role.SOURCE:
        output.line("this site is writable already")
        return
    if not force:
        await _until_arrived(session)
    site = (await _ask(session, Promote(force))).site
    output.line("this site is writable now")
    output.remark("it goes on taking a mirror's snapshots: see `dfs snapshot schedule`")
    if site.promotions > before.site.promotions and not before.site.is_demoted:
        when = output.timestamp(site.landed.taken_ns) if site.landed else ""
        output.line(
            f"it has the source's files of {when}" if when else "no state of the source has arrived"
        )
        text = (
            "later changes are missing: remove again the tokens, S3 keys, links and accounts that"
        )
        output.remark(f"warning: {text} were removed since. Keep people away from the other site")


async def _until_arrived(session: CommandSession) -> None:
    """Wait while the last state of a demoted source may be on its way."""
    clock = session.env.clock
    until, shown_at = clock.monotonic() + ARRIVES_S, clock.monotonic()
    while clock.monotonic() < until:
        status = await _ask(session, GetMirror())
        site, link = status.site, mirror_health.link_of(status)
        has_arrived = site.landed is not None and site.landed.is_last
        if has_arrived or site.role != Role.MIRROR or site.is_demoted or site.is_paused:
            return
        if site.round and link and link.peer_role == Role.MIRROR and not link.problem:
            until = clock.monotonic() + ARRIVES_S
        if clock.monotonic() >= shown_at + PROGRESS_S:
            shown_at = clock.monotonic()
            output.remark(f"waiting for the source's last state: {_activity(status)} ...")
        await clock.sleep(LOOK_S)


@command.command("pause")
@in_each_shard
async def pause_command(session: CommandSession) -> None:
    """Have the mirror stop fetching. It keeps what it has."""
    await _ask(session, PauseMirror(True))
    output.line("the mirror is paused")


@command.command("resume")
@in_each_shard
async def resume_command(session: CommandSession) -> None:
    """Have a paused mirror go on."""
    await _ask(session, PauseMirror(False))
    output.line("the mirror goes on")


@command.command("verify")
@in_each_shard
@click.option("--deep", is_flag=True, help="Read all data at both sites, not only its checksums.")
async def verify_command(session: CommandSession, deep: bool) -> int:
    """Compare the mirror with the source, and repair what differs. The exit code is 1 then.

    The mirror does this every week by itself. It goes on if you interrupt the command.
    """
    status = await _ask(session, Verify(Depth.DATA if deep else Depth.CHECKSUMS))
    clock = session.env.clock
    shown_at = clock.monotonic()
    while status.site.verification.depth:
        if status.site.is_paused:
            text = "the mirror is paused: the verification begins after `dfs mirror resume`"
            raise Failure(Code.CONFIG, text)
        await clock.sleep(LOOK_S)
        status = await _ask(session, GetMirror())
        if clock.monotonic() >= shown_at + PROGRESS_S:
            shown_at = clock.monotonic()
            output.remark(f"{next(iter(_problems(status)), _activity(status))} ...")
    site = status.site
    if site.role != Role.MIRROR:
        raise Failure(Code.CONFIG, "this cluster is no mirror any more")
    if not site.verification.repaired and not site.lost_chunks:
        output.line("the mirror is equal to the source")
        return Exit.OK
    output.lines(_problems(status))
    return Exit.FAILURE


@command.command("end")
@in_each_shard
async def end_command(session: CommandSession) -> None:
    """Have a source forget its mirror, and free the space that it keeps for it."""
    await _ask(session, EndMirror())
    output.line("this cluster has no mirror; stop `dfs mirror run`")


@command.command("status")
@in_each_shard
@_json_option
async def status_command(session: CommandSession, as_json: bool) -> int:
    """Show this site's role, and how far behind the mirror is. The exit code is 1 for a problem."""
    status = await _ask(session, GetMirror())
    found, problems = _as_dict(status), _problems(status)
    lag_s, verified, keep_s = found["lag_s"], found["verified"], found["keep_s"]
    rows = {
        "role": found["role"] + (", demoted" if found["demoted"] else ""),
        "other site": found["peer"] and f"{found['peer']}: {found['peer_role'] or 'no answer'}",
        "lag": lag_s is not None and output.duration(lag_s),
        "state of": found["state_of"],
        "doing": found["activity"],
        "verified": verified,
        "keeps snapshots": keep_s and f"for {output.duration(keep_s)} after the source",
    }
    lines = output.table([[name, text] for name, text in rows.items() if text])
    if status.site.role == Role.SOURCE or status.site.landed is None:
        findings = mirror_health.of_site(status)
        lines = [*lines, *(f"note: {one.text}" for one in findings if one.text not in problems)]
    output.result(found, [*lines, *(f"problem: {text}" for text in problems)], as_json)
    return Exit.FAILURE if problems else Exit.OK


def _problems(status: MirrorStatus) -> list[str]:
    found = mirror_health.of_site(status)
    return [one.text for one in found if one.state > State.SAFE or one.code == "MIRROR_STOPPED"]


def _activity(status: MirrorStatus) -> str:
    site, link = status.site, mirror_health.link_of(status)
    if site.is_paused:
        return "paused"
    is_fetching = site.round is None or site.round.cursor is not None
    if is_fetching and link is None:
        return "waiting for `dfs mirror run`"
    if site.round is None and link is not None and link.peer_role is None:
        return "waiting for the other site"
    if site.round is None:
        return "verifying" if site.verification.depth else "waiting for changes"
    if site.round.cursor is None:
        return "applying changes"
    text = "fetching changes" if site.round.base else "comparing and copying"
    if link is None:
        return text
    arrived, pending = map(output.human_bytes, (link.copied_bytes, link.pending_bytes))
    return f"{text}, {arrived} have arrived" + f", {pending} or more to go" * bool(
        link.pending_bytes
    )


def _as_dict(status: MirrorStatus) -> dict[str, Any]:
    site, link = status.site, mirror_health.link_of(status)
    is_mirror, peer_role = site.role == Role.MIRROR, link.peer_role if link else None
    landed = site.landed if is_mirror else None
    lag_s = link.peer_lag_s if link and site.role and peer_role == Role.MIRROR else None
    return {
        "role": site.role.name.lower(),
        "demoted": site.is_demoted,
        "paused": site.is_paused,
        "peer": link and link.peer,
        "peer_role": None if peer_role is None else peer_role.name.lower(),
        "lag_s": status.lag_s if is_mirror else lag_s,
        "state_of": landed and output.timestamp(landed.taken_ns),
        "activity": _activity(status) if is_mirror else None,
        "pending_bytes": link.pending_bytes if link else 0,
        "verified": landed and output.timestamp(site.verification.ended_ns),
        "lost_chunks": site.lost_chunks,
        "keep_s": site.keep_s if is_mirror else None,
        "serve_for_s": site.serve_for_s if is_mirror else None,
        "findings": [one.as_dict() for one in mirror_health.of_site(status)],
    }
