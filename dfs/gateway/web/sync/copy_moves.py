"""Moves a file or tree between volumes or keys for a device, so that its shares follow it.

The copies have new ids. The answer pairs them with their originals, so the device does not take
them for a colleague's edits. What is too large for one request is left to the device's upload.
"""

import errno
import stat
from contextlib import aclosing

from dfs.errors import ignoring, os_failure
from dfs.files import trees
from dfs.files.user_files import stamp_of
from dfs.gateway.common.rights import Node
from dfs.gateway.web.jobs.job_steps import Work, item_of
from dfs.gateway.web.sharing import team_moves
from dfs.gateway.web.sync.scope import Scope, described
from dfs.messages.common import Attributes
from dfs.remote.sync_protocol.messages import Move, Result

NAMES_MAX = 2000
SIZE_MAX_BYTES = 4 << 30


async def move_by_copy(scope: Scope, move: Move) -> Result:
    """Raises EXDEV if the device has to upload it."""
    node = await scope.child(move.folder, move.name)
    if node.inode != move.id:
        raise os_failure(errno.ESTALE)
    originals = await _by_path(scope, node)
    with ignoring(errno.EACCES, errno.EPERM), Work(scope.call) as work:
        source, target = await scope.folder(move.folder), await scope.folder(move.new_folder)
        await work.move(node, target, move.new_name, keeps_permissions=True)
        await team_moves.adopt(scope.call, source, target, move.new_name, spares_private=True)
        moved = await scope.child(move.new_folder, move.new_name)
        copies = [
            (stamp_of(originals[path]), stamp_of(copy))
            for path, copy in (await _by_path(scope, moved)).items()
            if path in originals and _is_copy(copy, originals[path])
        ]
        return Result(described(moved), copies=copies)
    raise os_failure(errno.EXDEV)


def _is_copy(copy: Attributes, original: Attributes) -> bool:
    """Whether nobody has written to either meanwhile. A move keeps the time."""
    if stat.S_ISDIR(copy.mode):
        return stat.S_ISDIR(original.mode)
    return (copy.size_bytes, copy.mtime_ns) == (original.size_bytes, original.mtime_ns)


async def _by_path(scope: Scope, top: Node) -> dict[bytes, Attributes]:
    found, paths, size_bytes = dict[bytes, Attributes](), dict[int, bytes](), 0
    async with aclosing(trees.walk(scope.root, item_of(top), trees.Progress())) as items:
        async for item in items:
            path = paths[item.directory] + b"/" + item.name if paths else b""
            paths[item.attributes.inode] = path
            found[path] = item.attributes
            size_bytes += item.attributes.size_bytes
            if len(found) > NAMES_MAX or size_bytes > SIZE_MAX_BYTES:
                raise os_failure(errno.EXDEV)
    return found
