"""The options after `-o`: in /etc/fstab, for mount(8) and for `dfs mount`.

Some options are passed on to the kernel, and some are for dfs. Those that mount(8) and systemd use
themselves are ignored. An unknown option is refused: a user who mistypes `noexec` has to learn of
that.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass, replace

from dfs.client.access_times import Policy
from dfs.errors import Code, Failure
from dfs.layout import NAME_MAX_BYTES
from dfs.rules.namespace import snapshot_inodes

# An option of the kernel -> the option that undoes it.
OPPOSITES = {
    "ro": "rw",
    "noexec": "exec",
    "nosuid": "suid",
    "nodev": "dev",
    "noatime": "atime",
    "nodiratime": "diratime",
    "dirsync": "nodirsync",
}
# Anybody who may write as root anywhere in the cluster, such as a volume's tenant, could otherwise
# become root on this machine.
BY_DEFAULT = frozenset({"nosuid", "nodev"})
# mount(8) does not pass on `suid` and `dev`, and mount.fuse3 adds them unasked. These get through.
_ALLOWING = {"allow_suid": "suid", "allow_dev": "dev"}
NOT_OURS = frozenset(
    {
        "auto",
        "defaults",
        "group",
        "noauto",
        "nofail",
        "nogroup",
        "nouser",
        "owner",
        "user",
        "users",
        "_netdev",
        "lazytime",  # times are written lazily anyway
        "nolazytime",
    }
)
# Options that the mount table shows for every mount. mount(8) repeats them when it remounts.
SHOWN = ("default_permissions", "user_id=", "group_id=", "max_read=")
# Added to the options of mount(8): existing options that are missing here are cleared.
ALL = "x-dfs.all"
# Options of other file systems -> why dfs does not have them.
REFUSED = {
    name: f"{name}= is for file systems without owners: use chown or setfacl, see docs/use/mount.md"
    for name in ("uid", "gid", "umask", "fmask", "dmask")
}
ATIME = {policy.value: policy for policy in Policy} | {"atime": Policy.RELATIVE}
_OPPOSITES = {undoes: option for option, undoes in OPPOSITES.items()}


@dataclass(frozen=True, slots=True)
class Options:
    """The options that were asked for. If they contradict each other, the last one counts."""

    kernel: frozenset[str] = BY_DEFAULT
    allow_other: bool | None = None  # None: only if root mounts
    sync: bool = False
    local_locks: bool = False
    remount: bool = False
    atime: Policy = Policy.RELATIVE
    config: str | None = None
    background: bool = False  # mount even if no master answers yet
    keep: bool = False  # replace the mount's process if it dies
    snapshots: bytes = snapshot_inodes.NAME  # the name that leads to the snapshots; b"" for none
    zone: str | None = None  # in place of that in the configuration


def parse(texts: Iterable[str], kernel: frozenset[str] = BY_DEFAULT) -> Options:
    """Parse options with commas between them, and add them to the kernel's present ones.

    With `ALL` the defaults replace the present ones. Raises Failure(CONFIG) for an unknown option.
    """
    words = [word.strip() for text in texts for word in text.split(",") if word.strip()]
    found = Options(BY_DEFAULT if ALL in words else kernel)
    for option in words:
        if ALL not in words or option not in _ALLOWING.values():
            found = _with(found, _ALLOWING.get(option, option))
    return found


def _name_of_snapshots(value: str) -> bytes:
    name = os.fsencode(value)
    if name in (b".", b"..") or b"/" in name or len(name) > NAME_MAX_BYTES:
        text = f"snapshots={value} is no file name: give one without a slash, of at most"
        raise Failure(Code.CONFIG, f"{text} {NAME_MAX_BYTES} bytes, or none to hide the snapshots")
    return name


def _with(found: Options, option: str) -> Options:
    name, _, value = option.partition("=")
    if option in ATIME:
        found = replace(found, atime=ATIME[option])
        if option not in OPPOSITES and option not in _OPPOSITES:
            return found
    if option in OPPOSITES:
        return replace(found, kernel=found.kernel | {option})
    if option in _OPPOSITES:
        return replace(found, kernel=found.kernel - {_OPPOSITES[option]})
    if option in NOT_OURS or option.startswith(("x-", "X-", "comment", "user=", *SHOWN)):
        return found
    if name in REFUSED:
        raise Failure(Code.CONFIG, REFUSED[name])
    if name == "config" and value:
        return replace(found, config=value)
    if option.startswith("snapshots="):
        return replace(found, snapshots=_name_of_snapshots(value))
    if option.startswith("zone="):
        return replace(found, zone=value)
    match option:
        case "allow_other":
            return replace(found, allow_other=True)
        case "sync" | "async":
            return replace(found, sync=option == "sync")
        case "bg" | "fg":
            return replace(found, background=option == "bg")
        case "keep":
            return replace(found, keep=True)
        case "local_locks":
            return replace(found, local_locks=True)
        case "remount":
            return replace(found, remount=True)
    known = sorted(
        {*OPPOSITES, *_OPPOSITES, *_ALLOWING, *ATIME}
        | {"allow_other", "bg", "config=FILE", "keep", "local_locks", "snapshots=NAME", "sync"}
        | {"zone=NAME"}
    )
    raise Failure(
        Code.CONFIG, f"mount option {option!r} is not known; there are {', '.join(known)}"
    )
