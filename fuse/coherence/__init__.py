"""Keeps the kernel's page cache and file sizes coherent while other mounts change open files.

The kernel serves reads, mappings and sendfile(2) from its page cache without asking the mount.
Three rules keep that correct (see also `docs/internals/pages.md`):
1. The kernel exposes a page only under a lease, and dropping pages never waits for the cluster.
2. A program that has a file to itself keeps the page cache.
3. Ownership (the exclusive lease) passes to another mount only between two system calls.

Terms that the whole package uses:
- A *fill* is a READ request that fills the page cache. Its pages stay locked until it is answered.
- A *notice* is a FUSE notification, or a system call of the mount on its own file, that updates the
  kernel's cache. To *drop* pages is to invalidate them with notices.
- The *capability check* ("question" in names) is the GETXATTR for `security.capability` that the
  kernel sends before a buffered write and before a truncation.
- A *step* is a stretch of a task in which it does not yield to the event loop.

    files        the state of each open file, which consists of the next six
    page_cache   which pages the kernel may expose, and how they are dropped
    write_backs  dirty pages of mappings, on their way to the client
    mappings     when the kernel has to write dirty pages back
    write_calls  where a program's write call begins and ends
    truncations  tells a program's truncation from the kernel's own
    rights       the mode and owner that the kernel checks permissions against
    pages        orders reads and writes with all of the above
    kernel_sizes the file sizes that the kernel has; `fuse.coherence.sizes` brings new ones
    floods       limits the readahead requests that wait
    notices      the kinds of notices; `threads` and `inodes` send them
    guard        aborts the FUSE connection of a killed mount, through `guard_program`
"""
