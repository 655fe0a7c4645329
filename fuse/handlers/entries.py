"""Converts attributes and file system figures into the kernel's form, and its changes into ours.

Timeouts are 0 here: `fuse.coherence.kernel_cache` decides for how long the kernel may cache
something. FUSE's inode numbers are those of the file system. Those of live files are never reused,
so they have the generation number 0, but see `fuse.coherence.generations`. In a snapshot it is the
snapshot's number.
"""

import os
import stat
import struct

import pyfuse3

from dfs.layout import NAME_MAX_BYTES
from dfs.messages.common import Attributes
from dfs.messages.metadata import FsInfo
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.records import TIME_MAX_NS, TIME_MIN_NS
from dfs.rules.namespace.snapshot_inodes import HISTORY
from fuse.callers.caller_credentials import caller_of

SECTOR_BYTES = 512  # the unit of st_blocks, whatever st_blksize says
# Programs (stdio, Python, cp) use this as the size of their buffer. It is large enough to make a
# request worth its cost. It is small enough for programs that seek and read a little.
PREFERRED_IO_BYTES = 128 << 10
FRAGMENT_BYTES = 4096  # the unit of `df` and statvfs
# struct fuse_statx_out, with a struct fuse_statx in it: linux/fuse.h, protocol 7.39
STATX = struct.Struct("=QII16x IIQIIIHxxQQQQ qIxxxx qIxxxx qIxxxx qIxxxx IIII112x")
STATX_ALL = 0xFFF  # stat(2)'s fields and the time of birth
NS = 10**9


def entry_of(attributes: Attributes) -> pyfuse3.EntryAttributes:
    """An inode's attributes in the kernel's form."""
    entry = pyfuse3.EntryAttributes()
    entry.st_ino = pyfuse3.InodeT(attributes.inode)
    if attributes.inode >= HISTORY:
        entry.generation = attributes.clones
    entry.entry_timeout = 0
    entry.attr_timeout = 0
    entry.st_mode = pyfuse3.ModeT(attributes.mode)
    entry.st_nlink = attributes.nlink
    entry.st_uid = attributes.uid
    entry.st_gid = attributes.gid
    if attributes.rdev and stat.S_IFMT(attributes.mode) not in (stat.S_IFREG, stat.S_IFDIR):
        entry.st_rdev = attributes.rdev
    entry.st_size = attributes.size_bytes
    entry.st_blksize = PREFERRED_IO_BYTES
    entry.st_blocks = -(-attributes.allocated_bytes // SECTOR_BYTES)
    entry.st_atime_ns = attributes.atime_ns
    entry.st_mtime_ns = attributes.mtime_ns
    entry.st_ctime_ns = attributes.ctime_ns
    return entry


def statx_of(entry: pyfuse3.EntryAttributes, btime_ns: int) -> bytes:
    """The answer to the kernel's STATX: the attributes, and when the inode was created."""
    valid_s, valid_ns = divmod(round(entry.attr_timeout * NS), NS)
    times = entry.st_atime_ns, btime_ns, entry.st_ctime_ns, entry.st_mtime_ns
    seconds = (part for time_ns in times for part in divmod(time_ns, NS))
    attributes, rdev = 0, entry.st_rdev
    return STATX.pack(
        *(valid_s, valid_ns, 0),
        *(STATX_ALL, entry.st_blksize, attributes, entry.st_nlink, entry.st_uid, entry.st_gid),
        *(entry.st_mode, entry.st_ino, entry.st_size, entry.st_blocks, attributes),
        *seconds,
        *(os.major(rdev), os.minor(rdev), 0, 0),
    )


def statvfs_of(info: FsInfo) -> pyfuse3.StatvfsData:
    """The figures of `df` and `df -i`."""
    figures = pyfuse3.StatvfsData()
    figures.f_bsize = PREFERRED_IO_BYTES
    figures.f_frsize = FRAGMENT_BYTES
    figures.f_blocks = info.total_bytes // FRAGMENT_BYTES
    figures.f_bfree = info.free_bytes // FRAGMENT_BYTES
    figures.f_bavail = info.available_bytes // FRAGMENT_BYTES
    # Without a quota for files, as many may be created as there are fragments left.
    has_limit = info.inodes_free >= 0
    figures.f_ffree = figures.f_favail = info.inodes_free if has_limit else figures.f_bfree
    figures.f_files = info.inodes_used + figures.f_ffree
    figures.f_namemax = NAME_MAX_BYTES
    return figures


def changes_of(
    inode: int,
    attr: pyfuse3.EntryAttributes,
    fields: pyfuse3.SetattrFields,
    *,
    now: tuple[bool, bool],
    through_handle: bool,
    ctx: pyfuse3.RequestContext,
) -> SetAttributes:
    """The changes that a setattr of the kernel asks for. `now`: see `fuse.calls.times_are_now`.

    "Now" is the cluster's time, as for written data. So if a program touches one file and writes to
    another, their times are in that order, whatever this machine's clock says.
    """
    # With a size the kernel also sends the present times, and a mode without set-id bits. Both are
    # left to the master.
    only_size = fields.update_size
    mode = stat.S_IMODE(attr.st_mode) if fields.update_mode and not only_size else None
    sets_atime = fields.update_atime and not only_size
    sets_mtime = fields.update_mtime and not only_size
    return SetAttributes(
        inode,
        caller_of(ctx),
        mode=mode,
        uid=attr.st_uid if fields.update_uid else None,
        gid=attr.st_gid if fields.update_gid else None,
        size_bytes=attr.st_size if fields.update_size else None,
        atime_ns=_clamped(attr.st_atime_ns) if sets_atime and not now[0] else None,
        mtime_ns=_clamped(attr.st_mtime_ns) if sets_mtime and not now[1] else None,
        atime_now=sets_atime and now[0],
        mtime_now=sets_mtime and now[1],
        through_handle=through_handle,
    )


def _clamped(time_ns: int) -> int:
    """The nearest time that can be stored, as on other Linux file systems.

    Archives may have any time.
    """
    return min(max(time_ns, TIME_MIN_NS), TIME_MAX_NS)
