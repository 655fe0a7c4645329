"""In a bucket that was added, S3 shows no more than the file permissions would on a mount."""

import stat
from collections.abc import Iterable

from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.store.paths import split
from dfs.gateway.s3.store.sections import raw
from dfs.gateway.s3.store.versions import Version
from dfs.messages.common import ROOT
from dfs.messages.trash import ListLost, LostNames
from dfs.rules.namespace.permissions import EXECUTE, READ, may


async def versions_shown(call: Call, key: str) -> list[Version]:
    """The old versions of a key, if the caller may know of them.

    As in the trash, opening a directory does not open what was lost in it before.
    """
    kept = await call.parts.versions.of_key(call.bucket, key)
    owners = (version.found.attributes.uid for version in kept)
    if not kept or not await may_list(call, key, owners):
        return []
    if not call.bucket.as_mounted or call.identity.uid in (0, call.bucket.owner):
        return kept
    files = call.parts.objects.files(Identity(ROOT))
    if (directory := await files.descend(call.bucket.directory, split(key)[0][:-1])) is None:
        return kept  # `may_list` has admitted only owners
    asked = ListLost(directory, call.identity.credentials, split(key)[0][-1])
    losses = await files.client.cluster_call(asked, LostNames)
    current = await call.parts.objects.find(files, call.bucket, key)
    if current is None and not kept[0].is_marker:  # the file may be elsewhere now, and closed
        return [one for one in kept if one.found.attributes.uid == call.identity.uid]
    # Only the trash knows when a version was lost. The next one that is kept does not tell: those
    # between may be gone. So without a record, the time at which the version was made counts.
    in_sight = {one.inode for one in losses.lost}
    return [
        one
        for one in kept
        if (file := one.found.attributes).inode in in_sight
        or min(file.btime_ns, file.mtime_ns) >= losses.closed_until_ns
        or file.uid == call.identity.uid
    ]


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
