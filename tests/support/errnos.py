"""Errnos for sweeps, by what each should mean for a disk. Independent of the code's own table."""

import errno


def _named(names: str) -> frozenset[int]:
    return frozenset(getattr(errno, name) for name in names.split())


UNKNOWN_ERRNO = 524  # the kernel's internal ENOTSUPP, which drivers leak
ALL_ERRNOS = (*sorted(errno.errorcode), UNKNOWN_ERRNO)
SHORTAGES = _named("EMFILE ENFILE ENOMEM ENOBUFS ENOLCK EAGAIN EBUSY EINTR")
FULL = _named("ENOSPC EDQUOT EFBIG")
REFUSALS = _named(
    "ENOENT ENOTDIR EISDIR EEXIST ENOTEMPTY ELOOP ENAMETOOLONG EMLINK EXDEV "
    "EACCES EPERM ETXTBSY EBADF EINVAL"
)
DISK_FAILURES = _named("EROFS EUCLEAN ESHUTDOWN ENODEV ENXIO ENOMEDIUM ESTALE ENOTCONN ENOKEY")
