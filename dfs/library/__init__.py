"""The Python library: `dfs.connect` (`blocking`) and `dfs.aio` (`aio`).

Both run a `backend.Backend` in a thread with its own event loop (`connection`). One backend talks
to the cluster (`cluster`), the other to a web gateway (`web`); `location` chooses. The file
commands use the backends directly. Only the modules `*cluster*` and `access` may need Linux or
`dfs.client`: all others are part of the small installation.
"""
