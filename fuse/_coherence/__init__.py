"""Keeps the kernel's pages and sizes of open files right, while other mounts change these files.

`docs/internals/pages.md` has the rules, and what the kernel does that makes them necessary.

    files        the state of each open file, which consists of the next five
    page_cache   which pages the kernel may show, and how they are dropped
    write_backs  changed pages of mappings, on their way to the client
    mappings     when the kernel has to hand such pages over
    write_calls  where a program's write begins and ends
    truncations  which truncations are those of programs
    pages        reads and writes, in order with all of that
    kernel_sizes what the kernel believes of sizes; `fuse.sizes` brings new ones
    floods       the limit on reads ahead that wait
    notices      what the mount asks of its kernel; `threads` and `inodes` carry that out
    guard        ends the connection of a killed mount, by `guard_program`
"""
