"""Tells the leader whether this mount lacks root or host pids, which weakens its guarantees."""

import os

from dfs.client import Client
from fuse.coherence.inodes import may_use_handles

HOST_PID_NAMESPACE = "pid:[4026531836]"  # Linux gives it a fixed inode


def report_limits(client: Client) -> None:
    for of_shard in client.open_clients():
        of_shard.shared.sessions.lacks_root = not may_use_handles()
        of_shard.shared.sessions.lacks_host_pids = not sees_all_threads()


def sees_all_threads() -> bool:
    """Whether this process is in the host's pid namespace, where every thread has a pid."""
    try:
        return os.readlink("/proc/self/ns/pid") == HOST_PID_NAMESPACE
    except OSError:
        return False
