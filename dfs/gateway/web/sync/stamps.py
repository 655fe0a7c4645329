"""Tells a sync client when the cluster, or the client itself, was restored from a backup.

Each synced folder of a device has an empty file `drives/UID-DRIVE` among the gateways' documents.
Its attribute `NUMBER` is the number of the client's last request, in decimal digits. It is set
after the request has read and changed what it does, and is committed with that. So a state of the
cluster that has a number also has everything that the client learnt up to that request.

- A lower number than the client has seen: the cluster has lost something that the client knows.
- A number that the client has not used: its database is an old copy, or there are two of it.
  A request that arrives after a later one looks the same, and must not have an effect either.

Both get `other_history`. The client then begins anew, and deletes nothing. So it is always safe to
remove a stamp.
"""

from __future__ import annotations

import errno
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from dfs.errors import ignoring
from dfs.files.user_files import HIDDEN, Files, attribute_of
from dfs.gateway.web.errors import WebError
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.sync.messages import Stamp

FOLDER = HIDDEN, b"drives"
NUMBER = b"user.dfs.stamp"
STAMPS_MAX = 500  # of one person; the least recently used ones go


@asynccontextmanager
async def stamped(root: Files, uid: int, stamp: Stamp) -> AsyncIterator[None]:
    """A context for a request's work. All is committed at its end. Raises 409 `other_history`."""
    inode = await _find(root, uid, stamp)
    stored = await attribute_of(root.client, inode, NUMBER, ROOT) or b""
    last = int(stored or 0)
    if not stamp.seen <= last < stamp.number or any(a < last < b for a, b in stamp.gaps):
        raise other_history()
    yield
    with ignoring(errno.ESTALE, errno.ENOENT):
        await root.perform(SetXattr(inode, NUMBER, b"%d" % stamp.number, 0, ROOT, stored))
        await root.commit()
        return
    text = "A later request of this device has overtaken this one."
    raise WebError(503, "unavailable", text, "Try again.")


async def _find(root: Files, uid: int, stamp: Stamp) -> int:
    folder = await root.descend(root.client.root_inode, FOLDER, make=True)
    assert folder is not None
    prefix = b"%d-" % uid
    name = prefix + stamp.drive.encode()
    found = await root.child(folder, name)
    if found is None and not stamp.seen:
        own = [(one.attributes.ctime_ns, one.name) async for one in root.listed(folder, prefix)]
        for _, old in sorted(own)[: 1 - STAMPS_MAX]:
            await root.unlink(folder, old)
        await root.touch(folder, name)
        found = await root.child(folder, name)
    if found is None:
        raise other_history()
    return found.inode


def other_history() -> WebError:
    """Return the answer with which a client begins anew."""
    text = "The cluster was repaired, or it or this device was restored from a backup."
    return WebError(409, "other_history", text, "Compare all files anew.")
