"""What `dfs kms status` shows.

Chunkservers and gateways report their keys to the leader. The command itself also unwraps S3's data
keys, so it can tell at a mirror without a gateway whether they would be readable.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from itertools import chain

import msgspec

from dfs.admin.formatting import table
from dfs.admin.health import kms_health
from dfs.cli.target import CommandSession
from dfs.client import classes
from dfs.errors import Code, Failure, ignoring
from dfs.gateway.s3.store.key_ids import DataKey, KeyId, KeyIds
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.kms import KeyState
from dfs.net.kms.transit import Transit

OK, EXPIRING, MISSING = "ok", "expiring", "missing"
CLASS, S3 = "class", "s3"

Opener = Callable[[], AbstractAsyncContextManager[Transit]]


class KeyRow(msgspec.Struct):
    """A class's key or a key id. `used_by` are classes or buckets."""

    kind: str
    name: str
    transit_key: str
    oldest_version: int
    used_by: list[str]
    state: str  # the worst in any process
    newest_version: int | None = None  # None if the service does not tell this token
    data_keys: int | None = None


class Survey(msgspec.Struct):
    keys: list[KeyRow]
    problems: list[str]


async def survey(session: CommandSession, open_service: Opener) -> Survey:
    ids = KeyIds(session.env, session.client)
    registered, data_keys = await ids.ids.all(), await ids.data_keys.all()
    by_shard = {
        shard.shard: await shard.cluster_call(GetClusterStatus(), ClusterStatus)
        for shard in await session.client.clients()
    }
    status, rows = by_shard[session.client.shard], await _class_rows(session, by_shard.values())
    problems = [
        f"shard {number}: {text}" if len(by_shard) > 1 else text
        for number, own in by_shard.items()
        for text in _problems(own, has_class_keys=bool(rows))
    ]
    for one in registered.values():
        rows += _id_rows(one, data_keys, status)
    found = Survey(rows, problems)
    if rows:
        try:
            async with open_service() as transit:
                await _ask_service(transit, found, data_keys)
        except Failure as failure:
            if registered:  # class keys alone do not need the service on this machine
                _add_problem(found, failure.message)
    return found


def _problems(status: ClusterStatus, *, has_class_keys: bool) -> Iterator[str]:
    yield from (finding.text for finding in kms_health.of_keys(status))
    for server in status.servers if has_class_keys else ():
        if not server.alive:
            yield f"chunkserver {server.id} is not alive: its key files may be older"


async def _class_rows(session: CommandSession, statuses: Iterable[ClusterStatus]) -> list[KeyRow]:
    copies: dict[tuple[str, str], list[KeyState]] = {}
    for _, key in chain.from_iterable(map(kms_health.class_keys, statuses)):
        copies.setdefault((key.name, key.transit_key), []).append(key)
    known = (await classes.listed(session.client)).classes if copies else ()
    return [
        KeyRow(
            kind=CLASS,
            name=name,
            transit_key=transit_key,
            oldest_version=min(key.version for key in keys),
            used_by=[one.name for one in known if one.key == name],
            state=_worst(keys),
        )
        for (name, transit_key), keys in sorted(copies.items())
    ]


def _id_rows(
    one: KeyId, data_keys: Mapping[str, DataKey], status: ClusterStatus
) -> Iterator[KeyRow]:
    """Yield a row for each transit key. An interrupted change of it leaves two."""
    versions: dict[str, list[int]] = {one.transit_key: []}
    for key in data_keys.values():
        if key.key_id == one.id:
            versions.setdefault(key.wrapped.transit_key, []).append(key.wrapped.version)
    failing = [key for _, key in kms_health.failing_key_ids(status) if key.name == one.id]
    for transit_key, used in versions.items():
        yield KeyRow(
            kind=S3,
            name=one.id,
            transit_key=transit_key,
            oldest_version=min(used, default=0),
            used_by=list(one.buckets),
            state=_worst(failing),
            data_keys=len(used),
        )


def _worst(keys: list[KeyState]) -> str:
    if any(key.is_missing for key in keys):
        return MISSING
    return EXPIRING if any(key.problem for key in keys) else OK


async def _ask_service(transit: Transit, found: Survey, data_keys: Mapping[str, DataKey]) -> None:
    for row in found.keys:
        with ignoring(Code.CONFIG):  # a server's token may only unwrap
            row.newest_version = await transit.newest_version(row.transit_key)
    in_use = {row.name for row in found.keys if row.kind == S3 and row.used_by}
    wrapped = [key.wrapped for key in data_keys.values() if key.key_id in in_use]
    for result in await transit.unwrap_all(wrapped):
        if isinstance(result, Failure):
            _add_problem(found, result.message)


def _add_problem(found: Survey, problem: str) -> None:
    if not any(problem in known for known in found.problems):
        found.problems.append(f"on this machine: {problem}")


def in_lines(found: Survey) -> list[str]:
    if not found.keys:
        return ["no key is wrapped: see `dfs kms add` and `dfs class key --kms`"]
    head = ["kind", "name", "transit key", "oldest", "newest", "state", "used by"]
    rows = [list(_cells(row)) for row in found.keys]
    return [*table([head, *rows]), *(f"problem: {problem}" for problem in found.problems)]


def _cells(row: KeyRow) -> Iterator[str]:
    yield from (row.kind, row.name, row.transit_key)
    yield from (f"v{one}" if one else "-" for one in (row.oldest_version, row.newest_version))
    yield from (row.state, ", ".join(row.used_by) or "-")
