"""One record, as a line of JSON. JSON escapes line ends, so no name can begin another record."""

import msgspec

ACTIONS = (
    *("create", "save", "write", "truncate", "delete", "mkdir", "rmdir", "rename", "exchange"),
    *("hide", "link", "symlink", "chmod", "chown", "chattr", "touch", "acl", "xattr", "quota"),
    *("class", "restore", "purge", "read", "share", "share-change", "unshare", "comment"),
    *("login", "login-failed", "logout", "password", "password-request", "second-factor"),
    *("token", "provider", "refused", "bucket", "command", "admin", "erase", "gap"),
    "volume-move",
)


class Record(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """`uid` has done it; through a share, with the rights of `as_uid`. `via` names the client.

    `to` is the new path of a rename or a link. `address` is that of a gateway's user, and
    `link` the id of the public link that a visitor has used. `shard` is not stored: each shard has
    its own trail and numbers.
    """

    number: int
    time_ns: int
    uid: int
    action: str
    path: str = ""
    to: str = ""
    detail: str = ""
    address: str = ""
    via: str = ""
    as_uid: int | None = None
    link: str = ""
    shard: int = 0
    device: str = ""  # the name of a token or sync client
    is_rewind: bool = False  # a step of `dfs rewind`; before 0.20.0 only with `--by`

    @property
    def source(self) -> str:
        """From where it was done, for people."""
        return f"{self.address}, link {self.link}" if self.link else self.address or self.via


encode = msgspec.json.Encoder().encode
decode = msgspec.json.Decoder(Record).decode


def path_text(path: bytes) -> str:
    r"""Return a path with `\\` for a backslash, and `\xNN` for a byte that is not UTF-8."""
    return path.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
