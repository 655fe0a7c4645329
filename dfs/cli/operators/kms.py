"""`dfs kms`: registers and rotates the key ids of S3, and shows all wrapped keys.

`dfs class key` wraps the keys of storage classes. Only these commands change anything in the
service, so they may use another token than the servers.
"""

from collections.abc import Collection
from contextlib import AbstractAsyncContextManager

import click

from dfs.admin.formatting import counted
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import kms_status
from dfs.cli.operators.kms_options import ServiceChoice, service_options
from dfs.cli.target import CommandSession, in_session
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store.buckets import Buckets
from dfs.gateway.s3.store.cipher import NAMELESS
from dfs.gateway.s3.store.key_ids import KeyId, KeyIds, refused
from dfs.net.kms.settings import path_in
from dfs.net.kms.transit import Transit, open_transit

id_argument = click.argument("id_", metavar="ID")
buckets_option = click.option(
    "--bucket", "buckets", metavar="NAME", multiple=True, required=True, help="May be repeated."
)


@click.group("kms")
def command() -> None:
    """Have the transit engine of Vault or OpenBao wrap the keys of S3 objects.

    The cluster then stores these keys only in a form that the service has to decrypt. The file
    `kms.toml` says where the service is. `dfs class key --kms` does the same for storage classes.
    """


@command.command("add")
@in_session
@id_argument
@buckets_option
@click.option("--transit-key", metavar="NAME", help="Its key in the service; by default ID.")
@service_options
async def add_command(
    session: CommandSession,
    id_: str,
    buckets: tuple[str, ...],
    transit_key: str | None,
    service: ServiceChoice,
) -> None:
    """Let buckets use the SSE-KMS key id ID, which is registered if it is new.

    From then on these buckets refuse other key ids, and other buckets refuse this one. Existing
    objects stay as they are. The transit key has to exist.
    """
    added = await add(session, id_, buckets, transit_key, service)
    output.line(f"the key id {added.id} may be used in {', '.join(added.buckets)}")
    await _warn_of_defaults(session, added)


async def add(
    session: CommandSession,
    id_: str,
    buckets: Collection[str],
    transit_key: str | None,
    service: ServiceChoice,
) -> KeyId:
    ids = _changeable_ids(session)
    for bucket in buckets:
        if await Buckets(session.env, session.client).documents.read(bucket) is None:
            raise refused(f"there is no bucket {bucket[:80]!r}: see `dfs s3 bucket list`")
    if (old := await ids.find(id_)) is None:
        async with _open(session, service) as transit:
            return await ids.create(transit, id_, transit_key or id_, buckets)
    if transit_key not in (None, old.transit_key):
        text = f"{id_} has the transit key {old.transit_key}"
        raise refused(f"{text}: `dfs kms rewrap {id_} --transit-key NAME` changes that")
    return await ids.allow(id_, buckets)


async def _warn_of_defaults(session: CommandSession, changed: KeyId) -> None:
    """Name the buckets whose default encryption is refused because of this key id."""
    ids = KeyIds(session.env, session.client)
    async for name, bucket in Buckets(session.env, session.client).documents.each():
        default = encryption.default_key_id(bucket.settings.get(encryption.CONFIGURATION))
        allowed = await ids.of_bucket(name) if default else []
        is_reserved = default == changed.id != NAMELESS
        if default and default not in allowed and (allowed or is_reserved):
            text = f"the default key id {default!r} of the bucket {name} was not added for it"
            output.remark(f"warning: {text}, so uploads that rely on the default fail")


@command.command("remove")
@in_session
@id_argument
@buckets_option
async def remove_command(session: CommandSession, id_: str, buckets: tuple[str, ...]) -> None:
    """Stop buckets from using ID for new objects.

    Their objects stay readable, and no key is deleted. A key id without buckets raises no alerts.
    """
    ids = _changeable_ids(session)
    known = (await ids.named(id_)).buckets
    if other := next((bucket for bucket in buckets if bucket not in known), None):
        raise refused(f"{id_} was not added for the bucket {other[:80]!r}: see `dfs kms status`")
    left = await ids.disallow(id_, buckets)
    output.line(f"the key id {id_} may be used in {', '.join(left.buckets) or 'no bucket'}")
    await _warn_of_defaults(session, left)


@command.command("rotate")
@in_session
@id_argument
@service_options
async def rotate_command(session: CommandSession, id_: str, service: ServiceChoice) -> None:
    """Rotate the transit key of ID, rewrap its data keys, and give new objects a new data key.

    No object is rewritten. If the command is interrupted, repeat it.
    """
    ids = _changeable_ids(session)
    async with _open(session, service) as transit:
        version = await ids.rotate(transit, id_)
    await _report_wrapping(ids, id_, version)


@command.command("rewrap")
@in_session
@id_argument
@click.option("--transit-key", metavar="NAME", help="Wrap with this key from now on.")
@service_options
async def rewrap_command(
    session: CommandSession, id_: str, transit_key: str | None, service: ServiceChoice
) -> None:
    """Wrap the data keys of ID with the newest version of its transit key.

    Use it after the service has rotated that key by itself.
    """
    ids = _changeable_ids(session)
    async with _open(session, service) as transit:
        version = await ids.rewrap(transit, id_, transit_key)
    await _report_wrapping(ids, id_, version)


async def _report_wrapping(ids: KeyIds, id_: str, version: int) -> None:
    keys = counted(len(await ids.data_keys_of((id_,))), "data key")
    transit_key = (await ids.named(id_)).transit_key
    output.line(f"{id_} has {keys}, wrapped with version {version} of {transit_key}")


@command.command("status")
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
@service_options
async def status_command(session: CommandSession, as_json: bool, service: ServiceChoice) -> int:
    """Show the wrapped keys of classes and of S3, and whether they can be unwrapped.

    oldest: the oldest version of the transit key that is in use. newest: the service's newest.
    The exit code is 1 if there is a problem.
    """
    _must_be_root(session)
    found = await kms_status.survey(session, lambda: _open(session, service))
    output.result(found, kms_status.in_lines(found), as_json)
    return Exit.FAILURE if found.problems else Exit.OK


def _open(session: CommandSession, service: ServiceChoice) -> AbstractAsyncContextManager[Transit]:
    path = service.kms_file or path_in(session.client.shared.config)
    return open_transit(session.env, path, service.token_file)


def _changeable_ids(session: CommandSession) -> KeyIds:
    _must_be_root(session)
    if is_mirror(session.client):  # so that nothing is rotated in the service first
        raise refused("this site is a read-only mirror: change key ids at its source")
    return KeyIds(session.env, session.client)


def _must_be_root(session: CommandSession) -> None:
    if session.caller.uid != 0:
        raise refused("only root manages key ids: try it with sudo")
