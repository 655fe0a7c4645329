"""Notifications and the tray icon, over D-Bus. Syncing never depends on them.

jeepney is installed on Linux only, so import the modules that use it after these checks.
"""

import os
import platform

from dfs.errors import Code, Failure

NAME = "dfs drive"


def has_bus() -> bool:
    return platform.system() == "Linux" and bool(os.environ.get("DBUS_SESSION_BUS_ADDRESS"))


def require_linux() -> None:
    if platform.system() != "Linux":
        raise Failure(Code.CONFIG, "the tray icon is for Linux desktops: use `dfs drive status`")
