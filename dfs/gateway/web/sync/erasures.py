"""Tells sync clients which files were erased, so that they purge their local trash.

The answer needs no rights: it repeats numbers that the caller has sent, of files that are gone.
"""

from dfs.client.shards.erasures import erased_among
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.sync.scope import answer, body_of
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import messages


async def erased(call: Call) -> Response:
    found = await erased_among(call.parts.client, (await body_of(call, messages.Removals)).ids)
    return answer(messages.Erased(list(found.inodes), found.mark))


ROUTES = (Route("POST", f"{API}/sync/erased", erased, "Sync: erased files", bytes, bytes),)
