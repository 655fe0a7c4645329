"""The pages about the cluster: its health, servers and disks, and clients."""

from functools import partial

from dfs.admin import overview, reserves, sessions
from dfs.admin.chunkservers import find, find_disk
from dfs.admin.health.shard_health import ask_shards, judge_shards
from dfs.client import services
from dfs.client.masters.direct_queries import ask_all, leader_among
from dfs.config import units
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.web.admin.charts import Samples, charts_of, sample_of
from dfs.gateway.web.admin.frame import (
    Action,
    Page,
    Root,
    Values,
    number,
    parsed,
    shard_asked,
    shard_client,
)
from dfs.gateway.web.call import Call
from dfs.gateway.web.pages import Form
from dfs.messages.cluster import AcceptDisk, RemoveServer, ServerMode, SetServerMode

ASK_S = 3.0


async def _health(call: Call) -> Values:
    parts = call.parts
    ask = partial(ask_all, parts.env, timeout_s=ASK_S, repair=True)
    by_shard = await ask_shards(ask, services.own_config(parts.client))
    answers = by_shard.get(shard := shard_asked(call), ())
    leader, values = (
        leader_among(answers),
        dict[str, object](health=judge_shards(by_shard), masters=answers),
    )
    if leader is None or leader.status is None:
        return values
    view, samples = overview.Overview(leader.status, leader.repair), await Samples(parts).all(shard)
    now = sample_of(view, call.began_ns // 10**9, samples[-1].saved if samples else 0)
    letters = [one async for _, one in parts.notices.outbox.letters.each() if one.problem]
    return values | {
        "view": view,
        "charts": charts_of([*(one for one in samples if one.time_s < now.time_s), now]),
        "space": reserves.space(view.status),
        "survival": reserves.survival(view.status),
        "mail_problem": letters[0].problem if letters and not is_mirror(parts.client) else "",
    }


async def _root(call: Call) -> Root:
    return Root(await shard_client(call))


async def _servers(call: Call) -> Values:
    return {"view": await overview.look(await _root(call)), "modes": ServerMode}


async def _place(call: Call, form: Form) -> tuple[int, str]:
    """Return the server of a form, and its disk or ""."""
    server = find((await overview.look(await _root(call))).servers, number(form, "server"))
    return server.id, find_disk(server, form["disk"]).path if form["disk"] else ""


async def _set_mode(call: Call, form: Form, mode: ServerMode, seconds: float = 0) -> None:
    server, disk = await _place(call, form)
    await overview.change(await _root(call), SetServerMode(server, mode, disk, seconds))


async def _drain(call: Call, form: Form) -> None:
    await _set_mode(call, form, ServerMode.DRAINING)


async def _maintain(call: Call, form: Form) -> None:
    await _set_mode(call, form, ServerMode.MAINTENANCE, parsed(units.seconds, form["for"] or "1h"))


async def _back(call: Call, form: Form) -> None:
    await _set_mode(call, form, ServerMode.IN_SERVICE)


async def _accept(call: Call, form: Form) -> None:
    await (await _root(call)).client.cluster_call(AcceptDisk(*await _place(call, form)))


async def _remove(call: Call, form: Form) -> None:
    view = await overview.look(root := await _root(call))
    overview.must_be_removable(view, server := find(view.servers, number(form, "server")))
    await overview.change(root, RemoveServer(server.id))


async def _clients(call: Call) -> Values:
    found = await sessions.sessions(await _root(call))
    return {"sessions": found, "own": (await shard_client(call)).session}


async def _drop(call: Call, form: Form) -> None:
    await sessions.drop(await _root(call), number(form, "session"))


_ACCEPT = (
    "Use {disk} of chunkserver {server} as a new, empty disk? The new disk must be mounted there."
)
_DROP = "End the session of {client}? Its open files fail, and what it has not synced may be lost."
PAGES = (
    Page("", "overview", _health, {}, is_of_shard=True),
    Page(
        "servers",
        "servers",
        _servers,
        {
            "drain": Action(
                _drain, "Its chunks move elsewhere. It says “drained” when it is empty."
            ),
            "maintenance": Action(
                _maintain, "The server may be down for that time, without repair."
            ),
            "back": Action(_back, "It is in service again."),
            "accept": Action(_accept, "The new disk is accepted.", question=_ACCEPT),
            "remove": Action(
                _remove, "The server is removed.", question="Remove chunkserver {server}?"
            ),
        },
        is_of_shard=True,
    ),
    Page(
        "clients",
        "clients",
        _clients,
        {"drop": Action(_drop, "The session has ended.", question=_DROP)},
        is_of_shard=True,
    ),
)
