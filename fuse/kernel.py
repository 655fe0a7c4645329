"""Abilities of the running kernel, by its release."""

import os

# From here on the kernel checks who may change a file's flags (vfs_fileattr_set). Older ones leave
# that to the file system, but do not identify the caller.
CHECKS_FLAGS = (5, 13)
# From here on a write past the page cache drops the cached pages of the same range. With older ones
# programs would go on reading the old bytes.
DROPS_WRITTEN_PAGES = (6, 6)


def is_at_least(release: tuple[int, int]) -> bool:
    """Whether this kernel has that release or a newer one."""
    major, minor = os.uname().release.split(".")[:2]
    digits = minor[: len(minor) - len(minor.lstrip("0123456789"))]
    return (int(major), int(digits or 0)) >= release
