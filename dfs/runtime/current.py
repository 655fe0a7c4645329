"""The `Env` of the node to which the running task belongs.

This is only for code that cannot get an `Env` as an argument: a third-party library with clocks and
random numbers in its module globals. trio tasks and worker threads inherit the variable from the
task that started them. The simulator sets it for every task of a node. A real process calls
`activate` once before it starts its event loop.
"""

from contextvars import ContextVar

from dfs.runtime.env import Env

current_env: ContextVar[Env] = ContextVar("current_env")


def activate(env: Env) -> None:
    """Make `env` the current one for this context and everything started from it later."""
    current_env.set(env)
