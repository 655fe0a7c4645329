"""The bytes of whole files, by id and by path: downloads and PUTs."""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.files import FILE, described
from dfs.gateway.web.api.schemas import File
from dfs.gateway.web.call import API, Call, Route, bytes_of, json_response
from dfs.gateway.web.conditions import UMASKS, OnConflict, Privacy, SaveOptions
from dfs.gateway.web.download import send_file
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.saving import Destination, nanoseconds
from dfs.gateway.web.zips import send_zip
from dfs.net.http.connection import Body, Response
from dfs.rules.namespace.permissions import EXECUTE, READ

CONTENT = API + "/content/{path*}"


class Options(msgspec.Struct):
    """The parameters of a query that saves a file."""

    on_conflict: OnConflict | None = None
    modified_at: datetime | None = None
    private: Privacy = "false"

    @classmethod
    def of(cls, query: Mapping[str, str]) -> Options:
        """Empty parameters count as missing. Raises 400."""
        given = {name: query[name] for name in cls.__struct_fields__ if query.get(name)}
        try:
            return msgspec.convert(given, cls)
        except (msgspec.ValidationError, UnicodeError) as error:
            raise invalid(f"The query is not as expected: {error}.") from None

    def for_saving(
        self, call: Call, name: bytes, default: OnConflict = "fail", folder: int = 0
    ) -> SaveOptions:
        """Return how to save a file in a folder. Whoever sends If-Match means to replace one."""
        conditions = call.conditions_at(folder)
        on_conflict = self.on_conflict or ("replace" if conditions.match else default)
        modified_ns = nanoseconds(self.modified_at)
        return SaveOptions(name, on_conflict, modified_ns, conditions, UMASKS[self.private])


async def send(call: Call, node: Node) -> Response:
    """Return the answer with a file's bytes, or with a folder as a zip."""
    if node.is_folder:
        node.caller_for(READ | EXECUTE)
        return await send_zip(call, [node], node.name)
    return await send_file(call, node.inode, node.name, node.caller_for(READ))


async def receive(call: Call, folder: Node, options: SaveOptions, body: Body) -> Response:
    """Save a body as a file. The answer has the status 201, or 200 if a file was replaced."""
    node, has_replaced = await Destination.of(call, folder, options).save(body)
    call.parts.ancestries.remember(node.inode, folder.inode, node.name)
    file = await described(call, call.noted(node))
    return json_response(file, 200 if has_replaced else 201, ETag=file.etag)


async def download(call: Call) -> Response:
    return await send(call, await call.node())


async def get_path(call: Call) -> Response:
    return await send(call, await call.finder.by_path(bytes_of(call.segments["path"])))


async def put_child(call: Call) -> Response:
    folder = await call.node()
    options = save_options_of(call, bytes_of(call.segments["file_name"]), "fail", folder.inode)
    return await receive(call, folder, options, call.request.body)


async def put_path(call: Call) -> Response:
    above, _, name = bytes_of(call.segments["path"]).rpartition(b"/")
    folder = await call.finder.by_path(above)
    options = save_options_of(call, name, "replace", folder.inode)
    return await receive(call, folder, options, call.request.body)


def save_options_of(call: Call, name: bytes, default: OnConflict, folder: int = 0) -> SaveOptions:
    if "content-range" in call.request.headers:  # the part would replace the whole file
        raise invalid("A PUT takes a whole file.", "Send pieces through /files/upload/initiate.")
    return Options.of(call.request.query).for_saving(call, name, default, folder)


INLINE = {"inline": str}
SAVING = {"on_conflict": OnConflict, "modified_at": datetime, "private": Privacy}
_CHILD = FILE + "/children/{file_name}"
ROUTES = (
    Route("GET", f"{FILE}/download", download, "A file's bytes, or a zip", bytes, query=INLINE),
    Route("PUT", _CHILD, put_child, "Put a whole file into a folder", File, bytes, SAVING, 201),
    Route("GET", CONTENT, get_path, "The bytes at a path, or a zip", bytes, query=INLINE),
    Route("PUT", CONTENT, put_path, "Put a whole file at a path", File, bytes, SAVING, 201),
)
