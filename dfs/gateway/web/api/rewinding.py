"""A folder's activity, and the job that rewinds it. Both need a right to the folder's history."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from dfs.client.alerts import alerts_about
from dfs.daemon import memory_budget
from dfs.files.rewind.activity import Activity, Counting
from dfs.files.rewind.folder import Folder, RefusedError
from dfs.files.rewind.rewind import Rewind, Target
from dfs.files.rewind.summary import RewindSummary
from dfs.files.trees import Progress
from dfs.files.user_files import CHANGE
from dfs.gateway.accounts.accounts import Names
from dfs.gateway.common.history import right_to_history
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.earlier_files import history_of
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.jobs.job_records import RewindOrder
from dfs.gateway.web.rewind_records import GatewayRecords, person_named, suspect_named
from dfs.messages.alerts import Alert

NAME_BYTES = 2 * memory_budget.ENTRY_BYTES  # it is held for both sides


async def activity(call: Call) -> Activity:
    node, volumes = await call.node(), list[Folder]()
    folder = await _folder_of(call, node)
    for volume in await call.parts.volumes.below(node.attributes):
        inner = await call.parts.unless_away(call.finder, volume.root)
        if inner is not None and right_to_history(inner) is not None:
            volumes.append(await _folder_of(call, inner))
    alerts = list[Alert]()
    for one in (folder, *volumes):
        alerts += await alerts_about(await one.shard(), one.inode)
    accounts, names = call.parts.accounts, Names(call.parts.accounts)

    async def name_of(uid: int, time_ns: int) -> tuple[str, str]:
        name = await names.of(uid, time_ns)
        is_present = name == await accounts.shown(uid)
        return name, await accounts.full_names.of(uid) if is_present else ""

    with _explaining():
        return await Counting(folder, volumes, name_of).run(alerts)


async def rewind(
    call: Call,
    node: Node,
    order: RewindOrder,
    progress: Progress,
    on_snapshot: Callable[[str], None],
) -> RewindSummary:
    parts = call.parts
    folder = replace(await _folder_of(call, node), admit=lambda: memory_budget.take(NAME_BYTES))
    records = GatewayRecords(parts.client, parts.accounts, parts.uploads.leftovers, parts.locks)
    with _explaining():
        target = Target(
            snapshot=None if order.snapshot is None else bytes_of(order.snapshot),
            time_ns=None if order.time is None else _nanoseconds(order.time),
            suspect=None if order.by is None else await suspect_named(parts.accounts, order.by),
            remove_only=await person_named(parts.accounts, order.remove_only or None),
        )
        work = Rewind(folder, target, records, limit=order.limit)
        summary = await work.preview()
        if order.dry_run or not summary.changed:
            return summary
        await progress.check()
        return await work.run(progress, on_snapshot)


async def _folder_of(call: Call, node: Node) -> Folder:
    """Of several rights, one counts that may change the folder. Raises ENOTDIR and EACCES."""
    changers = node.callers_for(CHANGE)
    able = tuple(one for one in node.rights if one.caller in changers and one.may_change)
    node = Node(node.ancestry, able or node.rights)
    history, right = history_of(call, node), right_to_history(node)
    assert right is not None
    path = b"/" + b"/".join(step.name for step in node.ancestry[1:])
    files = call.files(right.caller)
    return Folder(files, node.inode, path, within=right.top, since_ns=await history.since_ns())


def _nanoseconds(time: datetime) -> int:
    return max(1, (time - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(microseconds=1) * 1000)


@contextmanager
def _explaining() -> Iterator[None]:
    try:
        yield
    except RefusedError as error:
        # Other people's hosts and mount points are no business of the principal.
        text = error.message.replace(f" ({error.client})", "")
        raise WebError(409, error.kind, f"{text[0].upper()}{text[1:]}.") from None


ROUTES = (
    Route("GET", API + "/files/{file_id}/activity", activity, "A folder's changes", Activity),
)
