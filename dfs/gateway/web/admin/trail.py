"""The page of the audit trail, and its export for spreadsheets."""

import os
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from urllib.parse import urlencode

from msgspec.structs import replace

from dfs.admin import audit_settings
from dfs.client.origin import Origin
from dfs.client.shards.isolation import note_missed, unless_away
from dfs.daemon import memory_budget
from dfs.files.audit import reading
from dfs.files.audit.records import ACTIONS, Record, path_text
from dfs.gateway.accounts.accounts import Names
from dfs.gateway.web.admin.frame import Action, Page, Values, admitted, number
from dfs.gateway.web.api.schemas import time_of
from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.download import headers_for
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.pages import Form
from dfs.net.http.connection import Response, number_in

SHOWN, LOOK_S, FILE_BYTES = 200, 10.0, 16 << 20
PERIODS = {"1": "Last day", "7": "Last week", "31": "Last month", "0": "Any time"}


async def _question(call: Call) -> reading.Question:
    query, uid = Form(call.request.query), None
    name = query["user"].strip()
    is_by_person = await call.parts.accounts.ever_called(name) if name else None
    if name and is_by_person is None:
        uid = 0 if name == "root" else number_in(name)
        uid = -2 if uid is None else uid  # nobody has done anything under that name
    days = number_in(query["days"])
    days = 7 if days is None else days
    path, actions = query["path"].strip(), [query["action"]] * bool(query["action"])
    path = path and "/" + path_text(os.fsencode(path)).strip("/")
    memory_budget.take(FILE_BYTES)
    since_ns = days and call.began_ns - days * 86_400 * 10**9
    return reading.Question(uid, path, actions, since_ns, is_by_person=is_by_person)


async def _trail(call: Call) -> Values:
    client, names, found = call.parts.client, Names(call.parts.accounts), list[Record]()
    status, question = await reading.status_of(client), await _question(call)
    with call.parts.env.clock.move_on_after(LOOK_S) as looking:
        async with aclosing(reading.newest_first(client, question, note_missed)) as pages:
            while len(found) <= SHOWN and (page := await anext(pages, None)) is not None:
                found += page[: SHOWN + 1]
    asked = Form(
        {name: call.request.query.get(name, "") for name in ("user", "path", "action", "days")}
    )
    return {
        "settings": status.settings,
        "folders": [os.fsdecode(await _path_of(call, one)) for one in status.settings.folders],
        "records": [
            (one, await names.of(one.uid, one.time_ns), time_of(one.time_ns))
            for one in found[:SHOWN]
        ],
        "has_more": len(found) > SHOWN or looking.cancelled_caught,
        "asked": asked,
        "query": urlencode(asked, errors="replace"),
        "actions": ACTIONS,
        "periods": PERIODS,
    }


async def _path_of(call: Call, folder: int) -> bytes:
    finding = partial(call.parts.ancestries.path_of, folder)
    return await unless_away(call.parts.client, folder, finding, b"")


async def _export(call: Call) -> Response:
    names, pages = (
        Names(call.parts.accounts),
        reading.oldest_first(call.parts.client, await _question(call)),
    )

    async def pieces() -> AsyncGenerator[bytes]:
        yield f"\ufeff{reading.CSV_HEAD}\r\n".encode()  # the mark tells Excel that it is UTF-8
        async with aclosing(pages):
            async for page in pages:
                yield "".join(
                    [
                        f"{reading.as_csv(one, await names.of(one.uid, one.time_ns))}\r\n"
                        for one in page
                    ]
                ).encode()

    await reading.status_of(call.parts.client)
    await call.parts.client.clients()  # later, an error could only cut the answer short
    call.record("admin", None, "audit export")
    return Response(200, headers_for(b"audit.csv"), pieces=pieces())


async def _turn_on(call: Call, form: Form) -> None:
    old, days = (await reading.status_of(call.parts.client)).settings, number(form, "days")
    if not 1 <= days <= 36_500:
        raise invalid("Records are kept for 1 to 36,500 days.", "Choose another number.")
    new = replace(old, is_on=True, reads=bool(form["reads"]), keep_days=days)
    await audit_settings.change(call.parts.client, new)


async def _turn_off(call: Call, _form: Form) -> None:
    old = (await reading.status_of(call.parts.client)).settings
    last = Origin(call.request.address, False, call.principal.account.uid)
    last.events["admin", 0, b"", "audit off"] = None
    await call.parts.events.send(last)
    await audit_settings.change(call.parts.client, replace(old, is_on=False, folders=()))


async def _verify(call: Call, _form: Form) -> Values:
    return {"verdict": await reading.verify(call.parts.client)}


_KEEP = "Record changes, and keep the records for {days} days? Older ones are removed."
_ACTIONS = {
    "on": Action(_turn_on, "The audit trail is on.", question=_KEEP),
    "off": Action(_turn_off, "The audit trail is off.", question="Record nothing from now on?"),
    "verify": Action(_verify, ""),
}
ROUTES = (
    *Page("audit", "audit", _trail, _ACTIONS).routes(),
    Route("GET", "/admin/audit.csv", partial(admitted, _export), is_open=True),
)
