"""Says how new a file is, for the order of hits and of recent files."""

from dfs.messages.common import Attributes


def arrived_ns(file: Attributes) -> int:
    """Uploads keep their modification times, so an old file may have just arrived."""
    return max(file.mtime_ns, file.btime_ns)
