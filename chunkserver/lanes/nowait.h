/* Reads from the page cache without waiting for the disk, also with a C library that cannot. */
#pragma once
#include <stdint.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static inline ssize_t pread_nowait(int descriptor, const struct iovec *into, uint64_t offset)
{
#ifdef RWF_NOWAIT
    return preadv2(descriptor, into, 1, offset, RWF_NOWAIT);
#else /* musl before 1.2.5. The kernel takes the offset in two parts, and ignores the second on 64 bits. */
    enum { NOWAIT = 0x08 };
    return syscall(SYS_preadv2, (long)descriptor, into, 1L, (long)offset, (long)(offset >> 32), (long)NOWAIT);
#endif
}
