"""The bytes of small files, stored with their other rows.

A file of up to `layout.CONTENTS_MAX_BYTES` may have its bytes in the row `contents`, with a
checksum by the client that wrote them. `Inode.contents` says whether it has. From the end of these
bytes up to its size, the file is zeros. A write always replaces the whole row.

A file that outgrows the row gets chunks. The row is removed by the commit of the data in these
chunks (`attributes.commit_write`). Until then the row is the file. If the client dies before the
commit, the data in the chunks does not count.
"""

import errno

from dfs.layout import CONTENTS_MAX_BYTES, FILE_MAX_BYTES
from dfs.messages.common import Attributes, Done
from dfs.messages.operations import Create, CreateSmallFile, SetContents
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import records
from dfs.rules.namespace.attributes import check_time, data_changed
from dfs.rules.namespace.creation import create
from dfs.rules.namespace.records import key
from dfs.rules.namespace.refusals import check_regular, refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import CONTENTS

FIRST_CONTENTS_VERSION = 2  # the `data_version` of a file that `create_small_file` has made


def set_contents(rows: Rows, operation: SetContents) -> Done:
    """Replace the file's bytes.

    Raises EINVAL if the file has chunks, or for a wrong checksum or size.
    """
    inode, data = rows.inode(operation.inode), operation.data
    check_regular(inode)
    check_time(operation.mtime_ns)
    if not len(data) <= operation.size_bytes <= FILE_MAX_BYTES:
        raise refusal(errno.EINVAL, f"size {operation.size_bytes} of inode {inode.number}")
    is_small = inode.contents or not inode.extents
    if not is_small or len(data) > CONTENTS_MAX_BYTES or checksum(data) != operation.checksum:
        raise refusal(errno.EINVAL, f"{len(data)} bytes as the contents of inode {inode.number}")
    rows.put(CONTENTS, key(inode.number), records.encode_contents(data, operation.checksum))
    inode.contents, inode.size_bytes = 1, operation.size_bytes
    writes = max(1, operation.writes)
    data_changed(rows, inode, operation.caller, versions=writes, mtime_ns=operation.mtime_ns)
    return Done()


def create_small_file(rows: Rows, operation: CreateSmallFile) -> Attributes:
    """Create a file with its bytes. Raises as `create` and `set_contents`."""
    data, caller = operation.data, operation.caller
    empty = Create(operation.parent, operation.name, operation.mode, True, caller, operation.umask)
    inode = create(rows, empty).inode
    filling = SetContents(inode, data, len(data), operation.checksum, caller, operation.mtime_ns)
    set_contents(rows, filling)
    return rows.inode(inode).attributes()
