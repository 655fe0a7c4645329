"""Refuses to mount where the kernel would end a mount that waits.

From Linux 6.15 on, a machine may limit the age of FUSE requests. The kernel aborts the whole mount
when one is older. But a program may wait for a lock, or for absent servers, for any time.
"""

from pathlib import Path

from dfs.errors import Code, Failure

SETTINGS = Path("/proc/sys/fs/fuse")
NAMES = ("default_request_timeout", "max_request_timeout")


def must_be_off(settings: Path = SETTINGS) -> None:
    """Raises Failure. The kernel reads the settings once, when a mount begins."""
    for name in NAMES:
        try:
            seconds = int((settings / name).read_text())
        except OSError:  # an older kernel
            continue
        if seconds:
            text = f"the kernel would end this mount once a program waits for {seconds} s"
            raise Failure(Code.CONFIG, f"{text}: run `sysctl fs.fuse.{name}=0` before mounting")
