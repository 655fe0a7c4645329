"""The commands of `dfs s3` that revoke or import keys."""

from typing import BinaryIO

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators.accounts import managing, registry_of
from dfs.cli.target import CommandSession, in_session
from dfs.errors import printable
from dfs.gateway.accounts.registry import Registry, refusal
from dfs.gateway.s3.auth.accounts import follow
from dfs.gateway.s3.auth.key_ring import KeyRing, Limits, expiry_ns
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.s3.auth.minio_users import FILE_MAX_BYTES, Export, ImportedKey
from dfs.gateway.s3.auth.session_tokens import looks_temporary
from dfs.gateway.s3.errors import S3Error

IMPORTED = "from MinIO"

_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.command("revoke")
@managing
@click.argument("access_key")
async def revoke_key(session: CommandSession, _registry: Registry, access_key: str) -> None:
    """End one temporary key. Its parent and the parent's other temporary keys go on."""
    if not looks_temporary(access_key):
        text = "a temporary key has 20 characters and begins with ASIA"
        raise refusal(f"{text}: for other keys, use `dfs s3 key disable` or `delete`")
    try:
        await KeyRing(session.env, session.client).revoke(access_key)
    except S3Error as error:
        raise refusal(error.message) from None
    output.remark(
        f"{access_key} is refused from now on; dfs cannot tell whether it was ever issued"
    )


@click.command("import")
@in_session
@click.argument("export", metavar="FILE", type=click.File("rb"))
@click.option("--uid", type=click.IntRange(0, 2**32 - 2), required=True, help="The keys' user.")
@click.option("--dry-run", is_flag=True, help="Only show what it would keep.")
@_json_option
async def import_keys(
    session: CommandSession, export: BinaryIO, uid: int, dry_run: bool, as_json: bool
) -> int:
    """Keep MinIO's users and service accounts, with their secrets and policies.

    FILE is the zip from `mc admin cluster iam export`. Each becomes a limited key of the user who
    owns the buckets. The exit code is 4 if any cannot be kept. It can be repeated.
    """
    if session.caller.uid != 0:
        raise click.UsageError("Keys and buckets are root's to manage.")
    try:
        keys = list(Export(export.read(FILE_MAX_BYTES)).keys())
    except S3Error as error:
        raise refusal(f"{export.name}: {error.message}") from None
    for key in keys:
        key.problem = key.problem or await _keep(session, key, uid, dry_run=dry_run)
    listed = [
        {"access_key": one.access_key, "kept": not one.problem, "remarks": _remarks(one)}
        for one in keys
    ]
    rows = [
        [
            printable(one.access_key),
            "no" if one.problem else "yes",
            printable("; ".join(_remarks(one))),
        ]
        for one in keys
    ]
    output.result(listed, output.table([["access key", "kept", "remarks"], *rows]), as_json)
    return Exit.PARTIAL if any(one.problem for one in keys) else Exit.OK


def _remarks(key: ImportedKey) -> list[str]:
    return [key.problem] if key.problem else key.remarks + ["disabled"] * (not key.is_enabled)


async def _keep(session: CommandSession, imported: ImportedKey, uid: int, *, dry_run: bool) -> str:
    """Returns why the key cannot be kept, or ""."""
    ring, accounts = KeyRing(session.env, session.client), registry_of(session).accounts
    account, now_ns = await accounts.find(uid), session.env.clock.wall_ns()
    gid = account.gid if account else uid
    key = Key(imported.secret, uid, gid, created_ns=now_ns, enabled=imported.is_enabled)
    expires_ns = imported.expires_s and expiry_ns(imported.expires_s)
    limits = Limits(label=IMPORTED, expires_ns=expires_ns, policy=imported.policy)
    if limits.has_expired(now_ns):
        return "it has expired"
    known = await ring.read(imported.access_key)
    if known and (known.key.secret, known.key.uid) != (key.secret, uid):
        return "there is another key of that name: delete that first"
    is_half_made = known and known.document != known.access_key and not known.limits.policy
    if known and known.limits.policy != limits.policy and not is_half_made:
        return "it is here with another policy: delete it first"
    try:
        if not dry_run:
            await ring.create(key, limits, access_key=imported.access_key)
            await ring.complete(imported.access_key, limits)
            await follow(ring.keys, accounts, uid)
    except S3Error as error:
        return error.message
    return ""
