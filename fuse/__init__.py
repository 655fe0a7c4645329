"""The mount: a cluster as an ordinary directory, through pyfuse3.

`command` and `unmounting` have the commands. `waiter` fetches the kernel's requests, and `calls`
handles those that pyfuse3 does not pass on. Everything uses `dfs.client` through `backend`.

    lifecycle   options, mounting, the supervisor, and systemd
    handlers    turns the kernel's requests into calls of the client
    callers     the credentials and the fate of the program that sent a request
    coherence   what the kernel may cache, and how that is invalidated
    lanes       threads in C that answer reads
    csi         the driver for Kubernetes; `resuming` lets its mounts outlive their process

What programs can count on is in `docs/reference/posix.md`.
"""

import contextlib
from typing import TYPE_CHECKING

# This must be imported before pyfuse3. If it is missing, `calls` reports that when it is needed.
with contextlib.suppress(ImportError):
    import fuse._calls  # noqa: F401

_FUSEPY_PREFIXES = ("fuse_", "c_", "set_st_attrs", "time_of_timespec", "log", "_libfuse")

if not TYPE_CHECKING:  # or every misspelt import from this package would pass

    def __getattr__(name: str) -> object:
        """Pass on the names of fusepy. No module of this package has such a name."""
        if name[:1].isupper() or name.startswith(_FUSEPY_PREFIXES):
            from fuse import fusepy

            return fusepy.attribute(name)
        raise AttributeError(f"module 'fuse' has no attribute {name!r}")
