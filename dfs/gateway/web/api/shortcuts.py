"""Short forms of three calls for scripts, outside of /api/v1."""

from collections.abc import Mapping

from dfs.gateway.common.rights import Node
from dfs.gateway.web.api import content
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.schemas import File
from dfs.gateway.web.call import Call, Route, bytes_of
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.multipart import Form
from dfs.net.http.connection import Response


async def _node(call: Call) -> Node:
    query = call.request.query
    if "file_id" in query:
        return await call.node(query["file_id"])
    if "path" in query:
        return await call.finder.by_path(bytes_of(query["path"]))
    raise invalid("No file is named.", "Add ?file_id= or ?path=.")


async def _folder(call: Call, params: Mapping[str, str]) -> Node:
    if "parent_folder_id" in params:
        return await call.node(params["parent_folder_id"])
    if "folder" not in params and call.principal.top:
        return await call.node(str(call.principal.top))
    path = params.get("folder", call.principal.account.home)
    if not path:
        raise invalid("No folder is named.", "Add ?parent_folder_id= or ?folder=.")
    return await call.finder.by_path(bytes_of(path))


async def metadata(call: Call) -> File:
    return await described(call, await _node(call))


async def download(call: Call) -> Response:
    return await content.send(call, await _node(call))


async def upload(call: Call) -> Response:
    body, params = call.request.body, call.request.query
    kind = call.request.headers.get("content-type", "")
    if kind.lower().startswith("multipart/form-data"):
        body = form = Form(body, kind)
        params = await form.begin() | params
    if "file_name" not in params:
        raise invalid("The file has no name.", "Add ?file_name=, or send a form with a file.")
    name, folder = bytes_of(params["file_name"]), await _folder(call, params)
    options = content.Options.of(params).for_saving(call, name, folder=folder.inode)
    return await content.receive(call, folder, options, body)


_FILE = {"file_id": str, "path": str}
_NEW = {"file_name": str, "parent_folder_id": str, "folder": str, **content.SAVING}
ROUTES = (
    Route("POST", "/upload", upload, "Save the body, or a form's file", File, bytes, _NEW, 201),
    Route("GET", "/download", download, "A file's bytes", bytes, query=_FILE | content.INLINE),
    Route("GET", "/metadata", metadata, "What a file is", File, query=_FILE),
)
