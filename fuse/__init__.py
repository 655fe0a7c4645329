"""The mount: a cluster as an ordinary directory, through pyfuse3.

`command` and `unmounting` have the commands, and `mounting` the lifecycle of one mount. `waiter`
fetches the kernel's requests, `operations` handles them, and `calls` those that pyfuse3 does not
pass on. `kernel_cache` decides what the kernel may cache, and `invalidation` revokes that.
Everything uses `dfs.client` through `backend`. What programs can count on is in
`docs/reference/posix.md`.
"""

import contextlib

import dfs  # noqa: F401  (installs `dfs.aliases`)

# This must be imported before pyfuse3. If it is missing, `calls` reports that when it is needed.
with contextlib.suppress(ImportError):
    import fuse._calls  # noqa: F401
