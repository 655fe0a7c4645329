"""`dfs s3`: the gateway, its keys and its buckets."""

import json
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import PurePosixPath

import click

from dfs.cli import output, times
from dfs.cli.numbers import Seconds
from dfs.cli.operators import gateway_limits, s3_access
from dfs.cli.operators.accounts import registry_of
from dfs.cli.operators.gateways import certificate_of, gateway_options, networks, run_gateway
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options, in_session
from dfs.client.shards.isolation import unless_away
from dfs.config import text_file, units
from dfs.errors import Code, Failure
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.registry import refusal
from dfs.gateway.identity.own_keys import OwnKeys
from dfs.gateway.s3.auth.accounts import follow
from dfs.gateway.s3.auth.key_policies import buckets_left_open
from dfs.gateway.s3.auth.key_ring import KeyRing, Limits, StoredKey, expiry_ns
from dfs.gateway.s3.auth.keys import Identity, Key, Keys, User, is_key_name, switched
from dfs.gateway.s3.auth.policy.texts import of_bucket
from dfs.gateway.s3.auth.session_tokens import looks_temporary
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.buckets import Buckets
from dfs.gateway.s3.store.notifications import Notices, Webhook
from dfs.gateway.s3.store.upkeep import Upkeep
from dfs.net.http.proxies import Network, Proxies

LISTEN = "127.0.0.1:9000"


def preload() -> None:
    """Import the modules that `run` needs."""
    from dfs.gateway.identity import web_identities  # noqa: F401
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
    from dfs.gateway.identity.web_identities import WebIdentities
    from dfs.gateway.s3 import process
    from dfs.gateway.web.authentication import is_loopback

    if proxy_protocol and not trusted_proxies:
        raise click.UsageError(
            "--proxy-protocol needs --trusted-proxy, which says who may speak it."
        )
    certificate = certificate_of(tls_cert, tls_key)
    if not (certificate or trusted_proxies or is_loopback(listen)):
        remedy = "give --tls-cert and --tls-key, or --trusted-proxy NETWORK for a balancer with TLS"
        raise click.UsageError(f"On {listen} objects would travel unencrypted: {remedy}.")
    wanted = process.Wanted(
        listen,
        tuple(domain.lower() for domain in domains),
        certificate,
        metrics_listen,
        day_s,
        Proxies(trusted_proxies, speaks_first=proxy_protocol),
    )
    run = partial(process.run, web_identities=WebIdentities)
    run_gateway(target, "s3", run, wanted, verbose=verbose)


# -- keys

_RENAMED = (
    "warning: the user {old} is called {new} now, with all keys, so policies that name {old} no"
    " longer apply. --label names a key; `--name {old}` restores the user's name"
)
_NOT_THEIRS = (
    "warning: the bucket {name} belongs to uid {owner}, and --bucket grants nothing. Make the key"
    " with `--uid {owner}`, or have the bucket's policy admit this user"
)
_LEFT_OPEN = (
    "warning: unlike in MinIO, the Deny for {arn}/* does not cover listings or settings."
    " For that, make a key whose Deny also names {arn}"
)


@command.group("key")
def key_group() -> None:
    """Access keys, each for a user of the file system."""


key_group.add_command(gateway_limits.limit_key)
key_group.add_command(s3_access.import_keys)
key_group.add_command(s3_access.revoke_key)


@key_group.command("create")
@in_session
@click.option("--uid", type=click.IntRange(0, 2**32 - 2), help="The key's user; yours.")
@click.option("--gid", type=click.IntRange(0, 2**32 - 2), help="Its group; yours, or the uid.")
@click.option("--name", help="How the user is shown to others, if there is no account.")
@click.option("--email", default="", help="The user's address in access control lists.")
@click.option("--access-key", default="", help="Instead of a random one.")
@click.option("--secret-key", default="", help="Instead of a random one.")
@click.option("--expires", metavar="WHEN", help="After a time such as 30d, or at a date.")
@click.option("--bucket", "buckets", multiple=True, help="Only its objects; may be repeated.")
@click.option("--read-only", is_flag=True, help="It changes nothing.")
@click.option("--policy", metavar="FILE", help="Only what this policy allows: a file, or JSON.")
@click.option("--label", default="", help="What the key is for.")
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
async def create_command(
    session: CommandSession,
    uid: int | None,
    gid: int | None,
    name: str | None,
    email: str,
    access_key: str,
    secret_key: str,
    as_json: bool,
    expires: str | None = None,
    buckets: tuple[str, ...] = (),
    read_only: bool = False,
    policy: str | None = None,
    label: str = "",
) -> None:
    """Make a key and print it. The secret is not shown again.

    A key has its user's rights, within all limits that are given here. A key of root may do all
    that neither these limits nor a bucket's policy deny.
    """
    _must_be_root(session)
    if access_key and not is_key_name(access_key):
        text = "An access key has 3 to 128 letters, digits and ._@+-, and begins with one of the"
        raise click.UsageError(f"{text} first two kinds, but not with `limited-`.")
    owner = session.caller.uid if uid is None else uid
    group = gid if gid is not None else session.caller.gid if uid is None else owner
    key = Key(secret_key, owner, group, created_ns=session.env.clock.wall_ns())
    limits = Limits(
        label=label,
        expires_ns=0 if expires is None else _expiry_ns(expires, key.created_ns),
        buckets=buckets,
        read_only=read_only,
        policy="" if policy is None else _policy_text(policy),
    )
    user, old_name = None, await _ring_of(session).keys.name_of(owner)
    if account := await _enabled_account(session, owner):
        key.gid = account.gid if gid is None else gid
    elif name or email:
        await _must_be_no_accounts(session, name)
        user = User(name or old_name, email)
    with _reporting_refusals():
        made = await _ring_of(session).create(key, limits, user=user, access_key=access_key)
    if made is None:
        raise click.ClickException(f"there is a key {access_key} already")
    if account:
        await _follow_account(session, account, name, email)
    elif user and old_name not in (user.name, f"uid-{owner}"):
        output.remark(_RENAMED.format(old=old_name, new=user.name))
    for arn in buckets_left_open(limits.policy) if limits.policy else ():
        output.remark(_LEFT_OPEN.format(arn=arn))
    await _warn_of_closed_buckets(session, key, buckets)
    secrets = {"access_key": made, "secret_key": key.secret, "uid": owner}
    lines = [f"access key  {made}", f"secret key  {key.secret}"]
    if limits.expires_ns:
        secrets["expires"] = output.timestamp(limits.expires_ns)
        lines.append(f"expires     {secrets['expires']}")
    output.result(secrets, lines, as_json)


async def _warn_of_closed_buckets(
    session: CommandSession, key: Key, names: tuple[str, ...]
) -> None:
    for name in names if key.uid else ():
        bucket = await Buckets(session.env, session.client).documents.read(name)
        if bucket and not bucket.as_mounted and bucket.owner != key.uid and not bucket.policy:
            output.remark(_NOT_THEIRS.format(name=name, owner=bucket.owner))


def _ring_of(session: CommandSession) -> KeyRing:
    return KeyRing(session.env, session.client)


@contextmanager
def _reporting_refusals() -> Iterator[None]:
    try:
        yield
    except S3Error as error:
        raise refusal(error.message) from None


def _expiry_ns(text: str, now_ns: int) -> int:
    try:
        found = times.moment(text, ahead=True)
    except click.BadParameter as error:
        with suppress(ValueError):  # a number of seconds, or more than any calendar has
            return expiry_ns(now_ns / 1e9 + units.seconds(text))
        raise click.UsageError(f"--expires takes a time: {error.message}") from None
    times.tell(text, found)
    return expiry_ns(found.start_ns / 1e9)


def _policy_text(given: str) -> str:
    if given.lstrip().startswith("{"):
        return given
    try:
        text = text_file.decode(text_file.read(given, "the policy"))
    except ValueError as error:
        raise refusal(f"the policy {given}: {error}") from None
    if not text:
        raise refusal(f"the policy {given} is empty: give a JSON object with a Statement")
    return text


async def _enabled_account(session: CommandSession, uid: int) -> Account | None:
    """Return the uid's account, if there is one. One that is disabled is refused."""
    account = await registry_of(session).accounts.find(uid)
    if account is not None and not account.enabled:
        raise refusal(f"{account.name} is disabled: first `dfs user set {account.name} --enable`")
    return account


async def _must_be_no_accounts(session: CommandSession, name: str | None) -> None:
    """Policies that name an account must not reach another uid."""
    if name and (account := await registry_of(session).accounts.by_name(name)):
        raise refusal(f"{name} is the account of uid {account.uid}: choose another --name")


async def _follow_account(
    session: CommandSession, account: Account, name: str | None, email: str
) -> None:
    """The name stays the account's, and an address goes to the account."""
    keys, accounts = Keys(session.env, session.client), registry_of(session).accounts
    if email:
        await accounts.set(account.uid, email=email)
    if name not in (None, account.name):
        output.remark(f"the name stays {account.name}, as in the account: see `dfs user set`")
    await follow(keys, accounts, account.uid)


@key_group.command("list")
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> None:
    """Show all keys, without their secrets."""
    _must_be_root(session)
    ring, now_ns = _ring_of(session), session.env.clock.wall_ns()
    columns = ["access key", "user", "uid", "gid", "enabled", "created"]
    listed, rows = [], [[*columns, "limits", "label"]]
    async for stored in ring.each():
        fields = _key_fields(stored, await ring.keys.name_of(stored.key.uid), now_ns)
        listed.append(fields)
        cells = [str(fields[column.replace(" ", "_")]) for column in columns]
        rows.append([*cells, _limits_text(stored.limits, now_ns), stored.limits.label])
    output.result(listed, output.table(rows), as_json)


def _key_fields(stored: StoredKey, user: str, now_ns: int) -> dict[str, object]:
    key, limits = stored.key, stored.limits
    return {
        "access_key": stored.access_key,
        "user": user,
        "uid": key.uid,
        "gid": key.gid,
        "enabled": key.enabled,
        "created": output.timestamp(key.created_ns),
        "label": limits.label,
        "expires": output.timestamp(limits.expires_ns) if limits.expires_ns else None,
        "expired": limits.has_expired(now_ns),
        "buckets": limits.buckets,
        "read_only": limits.read_only,
        "policy": json.loads(limits.policy) if limits.policy else None,
        "policy_fault": limits.fault or None,
    }


def _limits_text(limits: Limits, now_ns: int) -> str:
    texts = [f"bucket {name}" for name in limits.buckets]
    if limits.read_only:
        texts.append("read-only")
    if limits.policy:
        texts.append(f"policy (not understood: {limits.fault})" if limits.fault else "policy")
    if limits.expires_ns:
        word = "expired" if limits.has_expired(now_ns) else "until"
        texts.append(f"{word} {output.timestamp(limits.expires_ns)}")
    return ", ".join(texts)


def _switch(name: str, text: str, *, enabled: bool) -> None:
    @key_group.command(name, help=text)
    @in_session
    @click.argument("access_key")
    async def switch(session: CommandSession, access_key: str) -> None:
        _must_be_root(session)
        ring = _ring_of(session)
        stored = await ring.read(access_key)
        if stored is None:
            raise click.ClickException(f"there is no key {access_key}")
        account = await _enabled_account(session, stored.key.uid) if enabled else None
        await ring.keys.documents.change(stored.document, partial(switched, enabled=enabled))
        if account is not None:
            await follow(ring.keys, registry_of(session).accounts, account.uid)
        if enabled and not await ring.working(access_key):
            raise refusal(f"{access_key} has expired, or ended with its maker: create a new key")


_switch(
    "disable",
    "Disable a key until it is enabled again. Its temporary keys end for good.",
    enabled=False,
)
_switch("enable", "Enable a disabled key.", enabled=True)


@key_group.command("delete")
@in_session
@click.argument("access_key")
async def delete_command(session: CommandSession, access_key: str) -> None:
    """Delete a key, and end its temporary keys. Its user's buckets and files stay."""
    _must_be_root(session)
    if not await _ring_of(session).remove(access_key):
        hint = ": `dfs s3 key revoke` ends a temporary one" if looks_temporary(access_key) else ""
        raise click.ClickException(f"there is no key {access_key}{hint}")
    await Upkeep(session.env, session.client).publish_notes()


@key_group.command("self-service")
@in_session
@click.argument("state", type=click.Choice(["on", "off"]), required=False)
@click.option(
    "--create-buckets/--no-create-buckets",
    default=None,
    help="Whether such keys create buckets, which are outside the quotas of homes.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
async def self_service_command(
    session: CommandSession, state: str | None, create_buckets: bool | None, as_json: bool
) -> None:
    """Show or set whether people get keys by themselves: in the browser, or for an ID token.

    It is on at first, without new buckets. Turning it off leaves the existing keys.
    """
    _must_be_root(session)
    own_keys = OwnKeys(session.env, session.client, registry_of(session).accounts)
    with _reporting_refusals():
        if state is not None:
            await own_keys.turn(on=state == "on")
        if create_buckets is not None:
            await own_keys.ring.set_self_made_buckets(allowed=create_buckets)
    is_on, creates = await own_keys.is_on(), await own_keys.ring.allows_self_made_buckets()
    text = f"{'on' if is_on else 'off'}; such keys {'can' if creates else 'cannot'} create buckets"
    output.result({"on": is_on, "create_buckets": creates}, [text], as_json)


def _show(listed: Sequence[Mapping[str, object]], head: list[str], as_json: bool) -> None:
    rows = [[str(value) for value in one.values()] for one in listed]
    output.result(listed, output.table([head, *rows]), as_json)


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
@in_session
@click.argument("name")
@click.argument("url")
@click.option("--secret", default="", help="Signs what is sent; instead of a random one.")
async def add_webhook_command(session: CommandSession, name: str, url: str, secret: str) -> None:
    """Have events sent to URL, http or https. The secret is not shown again."""
    _must_be_root(session)
    if not url.startswith(("http://", "https://")):
        raise click.UsageError("URL begins with http:// or https://.")
    if not name.isascii() or not name.replace("-", "").isalnum():
        raise click.UsageError("NAME has letters, digits and -.")
    signs_with = secret or session.env.random.token(24).hex()
    webhooks = Notices(session.env, session.client).webhooks
    if not await webhooks.add(name, Webhook(url, signs_with)):
        raise click.ClickException(f"there is a webhook {name} already")
    output.lines([f"arn     arn:dfs:webhook:::{name}", f"secret  {signs_with}"])


@webhook_group.command("list")
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def webhooks_command(session: CommandSession, as_json: bool) -> None:
    """Show all webhooks, and how many events wait to be sent."""
    _must_be_root(session)
    notices = Notices(session.env, session.client)
    waiting = [await notices.events.read(id_) for id_ in await notices.events.names()]
    listed = []
    for name in await notices.webhooks.names():
        webhook = await notices.webhooks.read(name)
        count = sum(1 for event in waiting if event is not None and name in event.targets)
        if webhook is not None:
            listed.append({"name": name, "url": webhook.url, "waiting": count})
    _show(listed, ["webhook", "url", "waiting"], as_json)


@webhook_group.command("remove")
@in_session
@click.argument("name")
async def remove_webhook_command(session: CommandSession, name: str) -> None:
    """Remove a webhook. What was still to be sent there is dropped."""
    _must_be_root(session)
    if not await Notices(session.env, session.client).webhooks.remove(name):
        raise click.ClickException(f"there is no webhook {name}")


# -- buckets


@command.group("bucket")
def bucket_group() -> None:
    """Buckets: directories that S3 knows by a name."""


bucket_group.add_command(gateway_limits.cache_bucket)


@bucket_group.command("add")
@in_session
@click.argument("directory")
@click.option("--name", help="What S3 calls it; the directory's own name.")
async def add_command(session: CommandSession, directory: str, name: str | None) -> None:
    """Make a bucket of a directory that is there, with all files in it.

    Who may do what there is what the permissions of files say, as on a mount.
    """
    _must_be_root(session)
    path = await in_cluster(session, directory, "setting")
    found = await session.tree.find(path)
    if not stat.S_ISDIR(found.mode):
        raise Failure(Code.CONFIG, f"{directory} is no directory")
    called = name or PurePosixPath(os.fsdecode(path)).name.lower()
    try:
        await Buckets(session.env, session.client).adopt(called, found.inode, found.uid)
    except S3Error as error:
        raise click.ClickException(f"{called}: {error.message}") from None
    output.line(f"{directory} is the bucket {called}")


@bucket_group.command("list")
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def buckets_command(session: CommandSession, as_json: bool) -> None:
    """Show all buckets."""
    _must_be_root(session)
    found = await Buckets(session.env, session.client).owned_by(Identity(session.caller, "root"))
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
    rows = [[str(value) for value in one.values()] for one in listed]
    lines = list(output.table([["bucket", "uid", "inode", "versions", "created"], *rows]))
    for bucket, fields in zip(found, listed, strict=True):
        fault = next(iter(of_bucket(bucket.policy, bucket.name).faults), None)
        fields["policy_fault"] = fault
        if fault:
            lines.append(f"the policy of {bucket.name} is not understood: {fault}")
    output.result(listed, lines, as_json)


@bucket_group.command("remove")
@in_session
@click.argument("name")
async def remove_command(session: CommandSession, name: str) -> None:
    """Remove a bucket from S3. Its directory stays as it is."""
    _must_be_root(session)
    buckets = Buckets(session.env, session.client)
    bucket = await buckets.documents.read(name)
    if bucket is None or not await buckets.documents.remove(name):
        raise click.ClickException(f"there is no bucket {name}")
    await unless_away(session.client, bucket.directory, partial(buckets.release, bucket), None)
    await Upkeep(session.env, session.client, buckets).publish_notes()
