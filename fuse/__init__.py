"""The mount: a cluster as an ordinary directory, through pyfuse3.

`command` is what a user types, `mounting` the life of one mount, `operations` what the kernel asks,
`calls` what it asks beyond what pyfuse3 passes on, `waiter` how its requests are fetched,
`invalidation` how it is told to forget. What programs can count on is in `docs/reference/posix.md`.
Everything here stands on `dfs.client`, seen through `backend`.
"""

import contextlib

import dfs  # noqa: F401  (installs `dfs.aliases`)

# Works only if it comes before pyfuse3. That it is missing, `calls` says when it is wanted.
with contextlib.suppress(ImportError):
    import fuse._calls  # noqa: F401
