"""The files whose removal a person has confirmed on one device, for their other devices.

`confirmed-removals/UID` has them (`dfs.gateway.web.confirmed_ids`).
"""

import errno

from dfs.errors import os_failure
from dfs.gateway.web import confirmed_ids
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.sync.scope import answer, body_of
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import messages


async def confirm(call: Call) -> Response:
    name, parts = _document_name(call), call.parts
    ids = (await body_of(call, messages.Removals)).ids
    await confirmed_ids.add(parts.confirmed_removals, name, ids, parts.client.now_ns())
    return answer(None)


async def confirmed(call: Call) -> Response:
    """The answer includes what rewinds have removed."""
    name, parts = _document_name(call), call.parts
    ids = (await body_of(call, messages.Removals)).ids
    own = await parts.confirmed_removals.read(name) or []
    rewound = await confirmed_ids.of_rewinds(parts.client).read(confirmed_ids.ALL) or []
    return answer(confirmed_ids.among(ids, own + rewound, parts.client.now_ns()))


def _document_name(call: Call) -> str:
    """A token for one folder, or for reading, does not speak for the person's devices."""
    if call.principal.top or not call.principal.may_change:
        raise os_failure(errno.EACCES)
    return str(call.principal.account.uid)


ROUTES = (
    Route("POST", f"{API}/sync/confirm", confirm, "Sync: confirm removals", bytes, bytes),
    Route("POST", f"{API}/sync/confirmed", confirmed, "Sync: confirmed removals", bytes, bytes),
)
