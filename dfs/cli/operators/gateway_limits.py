"""The commands that limit accounts, S3 keys and links, and that let caches keep a bucket's objects.

Each shows the present setting if it gets no new one. Other modules add them to their groups.
"""

from collections.abc import Callable
from typing import Any

import click
from msgspec.structs import asdict, replace

from dfs.admin.formatting import human_bytes
from dfs.cli import output, sizes
from dfs.cli.numbers import Count, Seconds
from dfs.cli.operators.accounts import managing
from dfs.cli.target import CommandSession
from dfs.gateway.accounts.registry import Registry, refusal
from dfs.gateway.common import rates as common_rates
from dfs.gateway.common.cache_limit import CacheLimits
from dfs.gateway.common.rates import LIMIT_MAX, UNLIMITED, RateLimiter, Rates
from dfs.gateway.s3.auth.key_ring import KeyRing
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.buckets import CACHE_SETTING, Buckets
from dfs.net.http.caching import CACHE_MAX_S, CACHE_MIN_S

_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


def _byte_rate(_ctx: click.Context, _parameter: click.Parameter, value: str | None) -> int | None:
    if value is None:
        return None
    rate = sizes.size(value.removesuffix("/s"))
    if 0 < rate < common_rates.BYTES_PER_S_MIN:
        raise click.BadParameter(
            f"give at least {human_bytes(common_rates.BYTES_PER_S_MIN)}, or 0."
        )
    return min(rate, LIMIT_MAX)


def _rate_options[F: Callable[..., Any]](function: F) -> F:
    """Add an option for each field of `Rates`, and `--json`."""
    options = (
        _json_option,
        click.option(
            "--bytes-per-s",
            callback=_byte_rate,
            metavar="SIZE",
            help="Uploads and downloads in a second, such as 10M; 0: no limit.",
        ),
        click.option(
            "--requests-per-s",
            type=Count(min=0, max=LIMIT_MAX),
            metavar="N",
            help="Requests in a second; 0: no limit.",
        ),
    )
    for option in options:
        function = option(function)
    return function


def _given(options: dict[str, int | None]) -> dict[str, int]:
    return {name: value for name, value in options.items() if value is not None}


def _text(rates: Rates) -> str:
    words = []
    if rates.requests_per_s:
        words.append(f"{rates.requests_per_s} requests/s")
    if rates.bytes_per_s:
        words.append(f"{human_bytes(rates.bytes_per_s)}/s")
    return ", ".join(words) or "no rate limit"


async def _change_rates(session: CommandSession, name: str, changes: dict[str, int]) -> Rates:
    documents = RateLimiter(session.env, session.client).documents
    old = await documents.read(name)
    if not changes:
        return old or UNLIMITED
    if old is None and len(await documents.names()) >= common_rates.STORED_MAX:
        raise refusal(
            f"{common_rates.STORED_MAX} accounts and keys have limits already: remove some"
        )
    new = await documents.put(name, lambda rates: replace(rates or UNLIMITED, **changes))
    await documents.remove_if(name, lambda rates: rates == UNLIMITED)
    return new


async def _list_rates(session: CommandSession, registry: Registry, *, as_json: bool) -> None:
    listed, rows = [], [["user", "access key", "limit"]]
    async for name, rates in RateLimiter(session.env, session.client).documents.each():
        uid, _, access_key = name.partition("-")
        user = await registry.accounts.shown(int(uid))
        listed.append({"user": user, "access_key": access_key or None, **asdict(rates)})
        rows.append([user, access_key or "-", _text(rates)])
    output.result(listed, output.table(rows), as_json)


@click.command("limit")
@managing
@click.argument("name", required=False)
@_rate_options
async def limit_account(
    session: CommandSession,
    registry: Registry,
    /,
    name: str | None,
    as_json: bool,
    **options: int | None,
) -> None:
    """Limit the rates of an account and its S3 keys, at each gateway.

    Without NAME, list the limits of all accounts and keys.
    """
    if name is None:
        if _given(options):
            raise click.UsageError("Name the account that gets the limit.")
        await _list_rates(session, registry, as_json=as_json)
        return
    account = await registry.named(name)
    rates = await _change_rates(session, common_rates.name_of(account.uid), _given(options))
    output.result(asdict(rates), [f"{account.name}: {_text(rates)}"], as_json)


@click.command("limit")
@managing
@click.argument("access_key")
@_rate_options
async def limit_key(
    session: CommandSession,
    _registry: Registry,
    /,
    access_key: str,
    as_json: bool,
    **options: int | None,
) -> None:
    """Limit the rates of a key and its temporary keys, at each gateway."""
    stored = await KeyRing(session.env, session.client).read(access_key)
    if stored is None:
        raise refusal(f"there is no key {access_key!r}: `dfs s3 key list` shows all")
    rates = await _change_rates(
        session, common_rates.name_of(stored.key.uid, access_key), _given(options)
    )
    output.result(asdict(rates), [f"{access_key}: {_text(rates)}"], as_json)


@click.command("limit")
@managing
@click.argument("id")
@click.option(
    "--max-downloads",
    type=Count(min=0, max=LIMIT_MAX),
    metavar="N",
    help="Downloads in all, with those so far; 0: no limit.",
)
@_rate_options
async def limit_link(
    session: CommandSession, registry: Registry, /, id: str, as_json: bool, **options: int | None
) -> None:
    """Limit the downloads and rates of a public link. That ends its caching.

    Its maker can change these limits, but not those of `dfs user limit`.
    """
    link, changes = await registry.shares.find(id), _given(options)
    if link is None or not link.digest:
        raise refusal(f"there is no link {id!r}: `dfs web share list` shows all")
    if link.permission == "upload" and changes.get("max_downloads"):
        raise refusal("a link that takes uploads has no downloads: limit its rates instead")
    if any(changes.values()):
        changes["cache_s"] = 0
    if changes:
        await registry.shares.set_terms(link, **changes)
    terms = await registry.shares.terms_of(link)
    text = f"link {id}: downloads {terms.count_text}, {_text(terms.rates)}"
    output.result(terms.as_json(), [text], as_json)


@click.command("cache-limit")
@managing
@click.argument("time", type=Seconds(min=0, max=CACHE_MAX_S), required=False)
@click.option("--none", "removes", is_flag=True, help="Remove the limit.")
@_json_option
async def limit_caches(
    session: CommandSession, _registry: Registry, time: float | None, removes: bool, as_json: bool
) -> None:
    """Let shared caches keep links and public S3 objects for at most TIME; 0 forbids it.

    It caps the times of links, buckets and objects. What caches have already stays there.
    """
    if removes and time is not None:
        raise click.UsageError("Give either TIME or --none.")
    limits = CacheLimits(session.env, session.client)
    if removes or time is not None:
        await limits.set(None if time is None else int(time))
    seconds = await limits.seconds()
    text = (
        "there is no limit" if seconds is None else f"caches keep answers for at most {seconds} s"
    )
    output.result({"cache_limit_s": seconds}, [text], as_json)


@click.command("cache")
@managing
@click.argument("name")
@click.argument("time", type=Seconds(min=0, max=CACHE_MAX_S), required=False)
@_json_option
async def cache_bucket(
    session: CommandSession, _registry: Registry, name: str, time: float | None, as_json: bool
) -> None:
    """Let shared caches keep a bucket's public objects for TIME, such as 5m; 0 ends that.

    An object's own Cache-Control or Expires comes first. This makes no object public.
    """
    if time and time < CACHE_MIN_S:
        raise click.UsageError(f"TIME is at least {CACHE_MIN_S} seconds, or 0.")
    buckets = Buckets(session.env, session.client)
    try:
        bucket = await buckets.find(name)
        if time is not None:
            limits = CacheLimits(session.env, session.client)
            old_s = bucket.settings.get(CACHE_SETTING, 0)
            await limits.note_shortened(bucket.directory, old_s=old_s, new_s=int(time))
            setting = {CACHE_SETTING: int(time)}
            bucket = await buckets.change(name, lambda one: one.settings.update(setting))
    except S3Error as error:
        raise refusal(f"{error.message}: `dfs s3 bucket list` shows all") from None
    cache_s = bucket.settings.get(CACHE_SETTING, 0)
    how_long = f"for {cache_s} s" if cache_s else "as their own Cache-Control says"
    output.result({"cache_s": cache_s}, [f"{name}: public objects are cached {how_long}"], as_json)
