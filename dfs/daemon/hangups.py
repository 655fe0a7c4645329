"""Handles SIGHUP while a process starts and ends, and has no handler for it.

This is separate from `dfs.daemon.process`, because importing that takes some time, and the signal
must not end the process meanwhile. `dfs.cli.main` blocks the signal before it looks for the
command. Python needs a tenth of a second to get there. So whoever starts such a process should have
the signal blocked: the systemd units use `env --block-signal=HUP`, and `dfs.local.launcher` calls
`hold`.
"""

import signal


def hold() -> None:
    """Block SIGHUP. A signal that arrives stays pending."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})


def survive() -> None:
    """Do nothing on SIGHUP. Unlike SIG_IGN this does not drop a signal that `hold` has kept."""
    signal.signal(signal.SIGHUP, lambda *_: None)


def answer() -> None:
    """Unblock SIGHUP, once there is a handler for it."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})


def ignore() -> None:
    """Ignore SIGHUP. This is the last action of a long-running process."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
