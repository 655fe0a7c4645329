"""Computes how the delay between attempts grows. Pure.

Callers choose the first and the longest delay. `dfs.net.rpc.retry` adds jitter, for calls that many
clients may repeat at the same moment.
"""

DOUBLINGS_MAX = 64  # more would overflow at some point, and exceed every limit anyway


def delay_s(failures: int, *, first_s: float, most_s: float) -> float:
    """Return the delay after so many failures in a row. It doubles with each; 0 without any."""
    if failures < 1:
        return 0.0
    return min(most_s, first_s * (1 << min(failures - 1, DOUBLINGS_MAX)))
