"""Messages that several protocols share. Wire ids 1 to 19."""

from dfs.net.rpc.codec import Message


class Credentials(Message, tag=1):
    """The user on whose behalf an operation runs. uid 0 passes every permission check.

    `actor`: the person who uses that user's share. It gives no right; the trash records it.
    `origin`: uid and address of the person for whom a gateway works, for the audit trail.
    """

    uid: int
    gid: int
    groups: tuple[int, ...] = ()
    actor: int | None = None
    origin: tuple[int, str] | None = None


ROOT = Credentials(0, 0)


class Attributes(Message, tag=2):
    """An inode as `stat(2)` shows it, times in nanoseconds since 1970 UTC.

    `data_version` rises with every change of the file's data or size: equal versions mean equal
    contents, so a client may keep cached pages. `allocated_bytes` is what `st_blocks` shows.
    """

    inode: int
    mode: int  # type and permission bits
    nlink: int
    uid: int
    gid: int
    rdev: int
    size_bytes: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    btime_ns: int
    data_version: int
    allocated_bytes: int = 0
    flags: int = 0  # `dfs.rules.namespace.flags`
    acl: bytes = b""  # the ACL where the mode is not enough, see `dfs.rules.namespace.acls`
    quota: int = 0  # the directory whose quota it counts against, see `dfs.rules.namespace.quotas`
    clones: int = 0  # rises when other files share its chunks; clients then ask again
    storage_class: int = 0  # `dfs.rules.namespace.storage_classes`


class Done(Message, tag=3):
    """The answer of a request that succeeds and returns nothing."""


class Refused(Message, tag=4):
    """The answer of an operation that failed: see `dfs.errors.Failure` for the fields."""

    code: int
    errno: int
    message: str
    detail: str = ""
