"""`dfs s3`: the gateway, its keys and its buckets."""

from __future__ import annotations

import os
import stat
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import Seconds
from dfs.cli.operators.gateways import certificate_of, gateway_options, networks, run_gateway
from dfs.cli.operators.user import registry_of
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options

if TYPE_CHECKING:
    from dfs.gateway.accounts.accounts import Account
    from dfs.gateway.s3.auth.keys import Key
    from dfs.http.proxies import Network

LISTEN = "127.0.0.1:9000"


def preload() -> None:
    """Import the modules that `run` needs."""
    from dfs.gateway.s3 import process  # noqa: F401
    from dfs.runtime import real  # noqa: F401


@click.group("s3")
def command() -> None:
    """Serve the same files to programs that speak S3.

    Buckets are directories, objects are files: whatever is put here is there on every mount, at
    once, and the other way round.
    """


@command.command("run")
@cluster_options
@gateway_options(LISTEN)
@click.option("--domain", "domains", multiple=True, help="Hosts below it are buckets, too.")
@click.option(
    "--trusted-proxy",
    "trusted_proxies",
    multiple=True,
    metavar="NETWORK",
    callback=networks,
    help="Where your balancers are, such as 10.0.0.0/24: their X-Forwarded-For counts.",
)
@click.option("--proxy-protocol", is_flag=True, help="Trusted proxies speak it first (v1 or v2).")
@click.option("--day", "day_s", type=Seconds(min=0), default=86_400.0, hidden=True)
def run_command(
    target: Target,
    listen: str,
    domains: tuple[str, ...],
    tls_cert: str | None,
    tls_key: str | None,
    trusted_proxies: tuple[Network, ...],
    proxy_protocol: bool,
    metrics_listen: str,
    day_s: float,
    verbose: bool,
) -> None:
    """Run one gateway in the foreground until SIGTERM. Any number may serve one cluster.

    SIGHUP has it read its configuration and its certificate again.
    """
    from dfs.gateway.s3 import process
    from dfs.http.proxies import Proxies

    if proxy_protocol and not trusted_proxies:
        raise click.UsageError(
            "--proxy-protocol needs --trusted-proxy, which says who may speak it."
        )
    wanted = process.Wanted(
        listen,
        tuple(domain.lower() for domain in domains),
        certificate_of(tls_cert, tls_key),
        metrics_listen,
        day_s,
        Proxies(trusted_proxies, speaks_first=proxy_protocol),
    )
    run_gateway(target, "s3", process.run, wanted, verbose=verbose)


# -- keys


@command.group("key")
def key_group() -> None:
    """Access keys, each for a user of the file system."""


@key_group.command("create")
@cluster_options
@click.option("--uid", type=click.IntRange(0, 2**32 - 2), help="The key's user; yours.")
@click.option("--gid", type=click.IntRange(0, 2**32 - 2), help="Its group; yours, or the uid.")
@click.option("--name", help="How the user is shown to others, if there is no account.")
@click.option("--email", default="", help="The user's address in access control lists.")
@click.option("--access-key", default="", help="Instead of a random one.")
@click.option("--secret-key", default="", help="Instead of a random one.")
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
def create_command(
    target: Target,
    uid: int | None,
    gid: int | None,
    name: str | None,
    email: str,
    access_key: str,
    secret_key: str,
    as_json: bool,
) -> int:
    """Make a key and print it. The secret is not shown again.

    A key of root's may do everything: no access control list and no policy holds for it, not even
    a Deny.
    """

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.auth.keys import Key, Keys, User, is_key_name

        _must_be_root(session)
        if access_key and not is_key_name(access_key):
            raise click.UsageError("An access key has 16 to 128 letters and digits.")
        owner = session.caller.uid if uid is None else uid
        group = gid if gid is not None else session.caller.gid if uid is None else owner
        key = Key(secret_key, owner, group, created_ns=session.env.clock.wall_ns())
        if account := await _enabled_account(session, owner):
            key.gid = account.gid if gid is None else gid
            made = await _create_for(session, account, key, access_key, name, email)
        else:
            await _must_be_no_accounts(session, name)
            user = User(name or f"uid-{owner}", email) if name or email else None
            made = await Keys(session.env, session.client).create(key, user, access_key)
        if made is None:
            output.complain(f"there is a key {access_key} already")
            return Exit.FAILURE
        if as_json:
            output.emit_json({"access_key": made, "secret_key": key.secret, "uid": owner})
        else:
            output.lines([f"access key  {made}", f"secret key  {key.secret}"])
        return Exit.OK

    return target.run(work)


async def _enabled_account(session: CommandSession, uid: int) -> Account | None:
    """Return the uid's account, if there is one. One that is disabled is refused."""
    from dfs.gateway.accounts.registry import refusal

    account = await registry_of(session).accounts.find(uid)
    if account is not None and not account.enabled:
        raise refusal(f"{account.name} is disabled: first `dfs user set {account.name} --enable`")
    return account


async def _must_be_no_accounts(session: CommandSession, name: str | None) -> None:
    """Policies that name an account must not reach another uid."""
    from dfs.gateway.accounts.registry import refusal

    if name and (account := await registry_of(session).accounts.by_name(name)):
        raise refusal(f"{name} is the account of uid {account.uid}: choose another --name")


async def _create_for(
    session: CommandSession,
    account: Account,
    key: Key,
    access_key: str,
    name: str | None,
    email: str,
) -> str | None:
    """Like `Keys.create`. The name stays the account's, and an address goes to the account."""
    from dfs.gateway.s3.auth.accounts import follow
    from dfs.gateway.s3.auth.keys import Keys

    keys, accounts = Keys(session.env, session.client), registry_of(session).accounts
    made = await keys.create(key, None, access_key)
    if made and email:
        await accounts.set(account.uid, email=email)
    if made and name not in (None, account.name):
        output.remark(f"the name stays {account.name}, as in the account: see `dfs user set`")
    await follow(keys, accounts, account.uid)
    return made


@key_group.command("list")
@cluster_options
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def list_command(target: Target, as_json: bool) -> int:
    """Show all keys, without their secrets."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.auth.keys import Keys

        _must_be_root(session)
        keys = Keys(session.env, session.client)
        found = [(name, await keys.documents.read(name)) for name in await keys.documents.names()]
        listed = [
            {
                "access_key": name,
                "user": await keys.name_of(key.uid),
                "uid": key.uid,
                "gid": key.gid,
                "enabled": key.enabled,
                "created": output.timestamp(key.created_ns),
            }
            for name, key in found
            if key is not None
        ]
        if as_json:
            output.emit_json(listed)
        else:
            rows = [["access key", "user", "uid", "gid", "enabled", "created"]]
            rows += [[str(value) for value in one.values()] for one in listed]
            output.lines(output.table(rows))
        return Exit.OK

    return target.run(work)


def _switch(name: str, text: str, *, enabled: bool) -> None:
    @key_group.command(name, help=text)
    @cluster_options
    @click.argument("access_key")
    def switch(target: Target, access_key: str) -> int:
        async def work(session: CommandSession) -> int:
            from msgspec.structs import replace

            from dfs.gateway.s3.auth.accounts import follow
            from dfs.gateway.s3.auth.keys import Keys

            _must_be_root(session)
            keys = Keys(session.env, session.client)
            key = await keys.documents.read(access_key)
            account = await _enabled_account(session, key.uid) if key and enabled else None
            changed = await keys.documents.change(
                access_key, lambda old: replace(old, enabled=enabled, suspended=False)
            )
            if account is not None:
                await follow(keys, registry_of(session).accounts, account.uid)
            return _known(changed is not None, access_key)

        return target.run(work)


_switch("disable", "Disable a key until it is enabled again.", enabled=False)
_switch("enable", "Enable a disabled key.", enabled=True)


@key_group.command("delete")
@cluster_options
@click.argument("access_key")
def delete_command(target: Target, access_key: str) -> int:
    """Delete a key. Its user's buckets and files stay."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.auth.keys import Keys

        _must_be_root(session)
        keys = Keys(session.env, session.client)
        return _known(await keys.documents.remove(access_key), access_key)

    return target.run(work)


def _known(is_there: bool, access_key: str) -> int:
    if not is_there:
        output.complain(f"there is no key {access_key}")
    return Exit.OK if is_there else Exit.FAILURE


def _must_be_root(session: CommandSession) -> None:
    if session.caller.uid != 0:
        raise click.UsageError("Keys and buckets are root's to manage.")


# -- webhooks


@command.group("webhook")
def webhook_group() -> None:
    """Addresses that are notified of changes in buckets.

    A bucket's notification configuration selects the changes. There a webhook is the Queue or Topic
    arn:dfs:webhook:::NAME.
    """


@webhook_group.command("add")
@cluster_options
@click.argument("name")
@click.argument("url")
@click.option("--secret", default="", help="Signs what is sent; instead of a random one.")
def add_webhook_command(target: Target, name: str, url: str, secret: str) -> int:
    """Have events sent to URL, http or https. The secret is not shown again."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.store.notifications import Notices, Webhook

        _must_be_root(session)
        if not url.startswith(("http://", "https://")):
            raise click.UsageError("URL begins with http:// or https://.")
        if not name.isascii() or not name.replace("-", "").isalnum():
            raise click.UsageError("NAME has letters, digits and -.")
        signs_with = secret or session.env.random.token(24).hex()
        webhooks = Notices(session.env, session.client).webhooks
        if not await webhooks.add(name, Webhook(url, signs_with)):
            output.complain(f"there is a webhook {name} already")
            return Exit.FAILURE
        output.lines([f"arn     arn:dfs:webhook:::{name}", f"secret  {signs_with}"])
        return Exit.OK

    return target.run(work)


@webhook_group.command("list")
@cluster_options
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def webhooks_command(target: Target, as_json: bool) -> int:
    """Show all webhooks, and how many events wait to be sent."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.store.notifications import Notices

        _must_be_root(session)
        notices = Notices(session.env, session.client)
        waiting = [await notices.events.read(id_) for id_ in await notices.events.names()]
        listed = []
        for name in await notices.webhooks.names():
            webhook = await notices.webhooks.read(name)
            count = sum(1 for event in waiting if event is not None and name in event.targets)
            if webhook is not None:
                listed.append({"name": name, "url": webhook.url, "waiting": count})
        if as_json:
            output.emit_json(listed)
        else:
            rows = [["webhook", "url", "waiting"]]
            output.lines(output.table(rows + [[str(v) for v in one.values()] for one in listed]))
        return Exit.OK

    return target.run(work)


@webhook_group.command("remove")
@cluster_options
@click.argument("name")
def remove_webhook_command(target: Target, name: str) -> int:
    """Remove a webhook. What was still to be sent there is dropped."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.store.notifications import Notices

        _must_be_root(session)
        if not await Notices(session.env, session.client).webhooks.remove(name):
            output.complain(f"there is no webhook {name}")
            return Exit.FAILURE
        return Exit.OK

    return target.run(work)


# -- buckets


@command.group("bucket")
def bucket_group() -> None:
    """Buckets: directories that S3 knows by a name."""


@bucket_group.command("add")
@cluster_options
@click.argument("directory")
@click.option("--name", help="What S3 calls it; the directory's own name.")
def add_command(target: Target, directory: str, name: str | None) -> int:
    """Make a bucket of a directory that is there, with all files in it.

    Who may do what there is what the permissions of files say, as on a mount.
    """

    async def work(session: CommandSession) -> int:
        from dfs.errors import Code, Failure
        from dfs.gateway.s3.errors import S3Error
        from dfs.gateway.s3.store.buckets import Buckets

        _must_be_root(session)
        path = await in_cluster(session, directory, "setting")
        found = await session.tree.find(path)
        if not stat.S_ISDIR(found.mode):
            raise Failure(Code.CONFIG, f"{directory} is no directory")
        called = name or PurePosixPath(os.fsdecode(path)).name.lower()
        try:
            await Buckets(session.env, session.client).adopt(called, found.inode, found.uid)
        except S3Error as error:
            output.complain(f"{called}: {error.message}")
            return Exit.FAILURE
        output.line(f"{directory} is the bucket {called}")
        return Exit.OK

    return target.run(work)


@bucket_group.command("list")
@cluster_options
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def buckets_command(target: Target, as_json: bool) -> int:
    """Show all buckets."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.auth.keys import Identity
        from dfs.gateway.s3.store.buckets import Buckets

        _must_be_root(session)
        found = await Buckets(session.env, session.client).owned_by(
            Identity(session.caller, "root")
        )
        listed = [
            {
                "name": bucket.name,
                "uid": bucket.owner,
                "inode": bucket.directory,
                "versioning": bucket.versioning or "off",
                "created": output.timestamp(bucket.created_ns),
            }
            for bucket in found
        ]
        if as_json:
            output.emit_json(listed)
        else:
            rows = [["bucket", "uid", "inode", "versions", "created"]]
            output.lines(output.table(rows + [[str(v) for v in one.values()] for one in listed]))
        return Exit.OK

    return target.run(work)


@bucket_group.command("remove")
@cluster_options
@click.argument("name")
def remove_command(target: Target, name: str) -> int:
    """Remove a bucket from S3. Its directory stays as it is."""

    async def work(session: CommandSession) -> int:
        from dfs.gateway.s3.store.buckets import Buckets

        _must_be_root(session)
        if not await Buckets(session.env, session.client).documents.remove(name):
            output.complain(f"there is no bucket {name}")
            return Exit.FAILURE
        return Exit.OK

    return target.run(work)
