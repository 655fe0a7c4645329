"""Lets a default ACL take the umask's place for what gocryptfs makes in an encrypted folder.

The kernel applies a program's umask before gocryptfs sees the call. gocryptfs then makes the
ciphertext with the reduced mode and no umask of its own, so in a team folder the team could not
write. Here a group that may read gets that permission back, as far as the default ACL gives it.
A private file stays private.
"""

import errno
import stat

from dfs.errors import ignoring
from dfs.messages.common import ROOT
from dfs.remote.crypt.marked_folders import is_encrypted
from dfs.rules.namespace import acls
from dfs.rules.namespace.encrypted_names import looks_encrypted
from fuse.backend import Backend

_REDUCED = stat.S_IWUSR | stat.S_IRGRP  # and not S_IWGRP


async def before_umask(backend: Backend, directory: int, name: bytes, permissions: int) -> int:
    """Return the permissions for a new file or directory, whose maker has no umask."""
    if permissions & (_REDUCED | stat.S_IWGRP) == _REDUCED and looks_encrypted(name):
        with ignoring(errno.ENODATA):
            await backend.get_xattr(directory, acls.DEFAULT, ROOT)
            if await is_encrypted(backend, directory, {}):
                return permissions | stat.S_IWGRP
    return permissions
