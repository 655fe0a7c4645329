"""Tells a program's save from another file that only takes the same name. All functions are pure.

Few programs write a document in place. They write a temporary file and rename it over the old one,
or they first move the old one to a backup name, or delete it. No system call says that these steps
are a save, so names and times decide. The masters apply these rules to mounts and the library
(`master.state.identities`), and the web gateway applies them to WebDAV. `program_names` has the
names.
"""

from posixpath import splitext

from dfs.rules.namespace.program_names import is_derived
from dfs.rules.namespace.program_names import is_temporary as is_temporary

GAP_NS = 60 * 10**9  # the longest pause between two steps of a save
NEW_NS = 3600 * 10**9  # a large file is created when its upload begins


def is_temporary_for(name: bytes, document: bytes) -> bool:
    """Like `is_temporary`. It also accepts the names that rsync and Qt derive from a document's."""
    return is_derived(name, document) or is_temporary(name)


def may_be_backup(name: bytes, document: bytes) -> bool:
    """Whether a program may have moved `document` to that name. People keep a file's extension."""
    return splitext(name)[1] != splitext(document)[1]


def is_new_version(
    name: bytes, document: bytes, *, born_ns: int, since_ns: int, now_ns: int
) -> bool:
    """Whether the file `name`, which is renamed to `document`, was written as its new version.

    A file with an ordinary name has to be new, and created after `since_ns`.
    """
    return is_temporary_for(name, document) or born_ns >= max(since_ns, now_ns - NEW_NS)
