"""In a bucket that was added, S3 shows no more than the file permissions would on a mount."""

from __future__ import annotations

import stat
from collections.abc import Iterable

from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.store.sections import raw
from dfs.gateway.s3.store.versions import Version
from dfs.messages.common import ROOT
from dfs.namespace.permissions import EXECUTE, READ, may


async def versions_shown(call: Call, key: str) -> list[Version]:
    """The old versions of a key, if the caller may know of them."""
    kept = await call.parts.versions.of_key(call.bucket, key)
    owners = (version.found.attributes.uid for version in kept)
    return kept if kept and await may_list(call, key, owners) else []


async def may_list(call: Call, key: str, owners: Iterable[int]) -> bool:
    """Whether a listing may name the old versions or an upload of a key, which have these owners.

    They lie outside of the bucket. If the key's directory is gone, so are its permissions.
    """
    caller = call.identity.credentials
    if not call.bucket.as_mounted or caller.uid == 0:
        return True
    files = call.parts.objects.files(Identity(ROOT))
    directory = await files.attributes(call.bucket.directory)
    for name in raw(key).split(b"/")[:-1]:
        if not may(directory, caller, EXECUTE):
            return False
        below = await files.child(directory.inode, name)
        if below is None or not stat.S_ISDIR(below.mode):
            return caller.uid in (call.bucket.owner, *owners)
        directory = below
    return may(directory, caller, READ | EXECUTE)
