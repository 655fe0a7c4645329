"""Links that take uploads: `PUT /s/TOKEN/NAME`, and the page that sends it.

The sender learns nothing about the folder: a name that is taken gets a number, and the answer does
not say so. `link-uploads/ID` counts what has arrived. An upload is counted before it begins, so
that gateways together keep the limits.
"""

import trio

from dfs.errors import Failure, Refusal
from dfs.gateway.accounts.notices import Notice
from dfs.gateway.accounts.shares import Share, Uploaded
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.schemas import text_of
from dfs.gateway.web.call import Call, bytes_of
from dfs.gateway.web.conditions import SaveOptions
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.saving import Destination
from dfs.net.http.connection import Response


async def receive(call: Call, share: Share, folder: Node) -> Response:
    """Save the request's body in the link's folder."""
    size_bytes, name = call.request.body.length_bytes, bytes_of(call.segments["path"])
    if size_bytes is None or "content-range" in call.request.headers:
        raise invalid("The link takes whole files of a known length.", "Send Content-Length.")
    if name.startswith(b"."):  # such as .profile, which the owner's programs might run
        raise invalid("The link takes no names that begin with a dot.", "Rename the file.")
    rights = tuple(right._replace(may_change=True) for right in folder.rights)
    to = Destination.of(call, Node(folder.ancestry, rights), SaveOptions(name, "keep_both"))
    counts = call.parts.shares.uploaded

    def counted(old: Uploaded | None, sign: int = 1) -> Uploaded:
        old = old or Uploaded()
        new = Uploaded(old.files + sign, old.bytes + sign * size_bytes)
        if sign > 0 and (new.files > share.files_max or new.bytes > share.bytes_max):
            text = "The link has reached its limit, or would with this file."
            raise WebError(413, "too_large", text, "Ask the person who sent it for a new one.")
        return new

    await counts.put(share.id, counted)
    try:
        node, _ = await to.save(call.request.body)
    except (Failure, WebError, Refusal, OSError, trio.Cancelled) as error:
        with to.files.clearing_up():
            await counts.change(share.id, lambda old: counted(old, -1))
        if isinstance(error, WebError) and error.status == 423:  # which names the lock's holder
            raise WebError(503, "busy", "The folder is in use.", "Try again later.") from None
        raise
    call.noted(node)
    notice = Notice("upload", "", folder.inode, text_of(folder.name), text_of(node.name))
    await call.parts.notices.send([share.maker], notice)
    return Response(201)
