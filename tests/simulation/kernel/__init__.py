"""A model of what Linux does with open files of a FUSE mount, above the mount's real handlers.

threads     the kernel's threads, their locks, and the delays between their steps
connection  requests to the handlers
pages       one inode's page cache and write-backs
inodes      its size and attributes
files       the system calls on an open file
kernel      names, the mount's notices, and background work; a whole mount
programs    what runs on the mounts, and records a history for `tests.coherence.checker`
run         from a seed to a plan with faults, and to its history
mutants     planted faults that these histories have to show
"""
