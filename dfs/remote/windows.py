"""What Windows does differently with local files, for the sync client and the file commands."""

import glob
import ntpath
import os
import re
import sys

_UNPARSED = "\\\\?\\"
_NOT_ALLOWED = re.compile(
    r'.*[<>:"\\|?*\x00-\x1f\udc80-\udcff].*|.*[. ]'
    r"|(con|conin\$|conout\$|prn|aux|nul|com[0-9¹²³]|lpt[0-9¹²³]) *(\..*)?",
    re.IGNORECASE | re.DOTALL,
)
_SHARE_ALL = 7  # FILE_SHARE_READ, FILE_SHARE_WRITE, FILE_SHARE_DELETE


def is_windows() -> bool:
    return os.path is ntpath


def name_refusal(name: bytes) -> str:
    """Return why a name is impossible here, or "". It may mean a device, or another directory."""
    if is_windows() and _NOT_ALLOWED.fullmatch(name.decode(errors="surrogateescape")):
        return "Windows does not allow its name"
    return ""


def long_path(path: str) -> str:
    """Return the form of a path that may exceed 260 characters. It takes only backslashes."""
    if not is_windows() or path.startswith(_UNPARSED):
        return path
    path = ntpath.abspath(path)
    return _UNPARSED + (f"UNC{path[1:]}" if path.startswith("\\\\") else path)


def with_slashes(argument: str) -> str:
    """Return a local path that can be split and joined like one of the cluster."""
    if not is_windows():
        return argument
    if argument.startswith("~") and not os.path.lexists(argument):  # its shells leave that to us
        argument = ntpath.expanduser(argument)
    drive, rest = ntpath.splitdrive(argument)
    if drive.endswith(":") and not rest.startswith(("\\", "/")):
        argument = f"{drive}./{rest}"
    return argument.replace("\\", "/")


def expanded(argument: str) -> list[str]:
    """Like `with_slashes`. It also expands `*` and `?`, which the shells of Windows do not."""
    path = with_slashes(argument)
    if not is_windows() or not re.search(r"[*?]", path):
        return [path]
    return sorted(map(with_slashes, glob.glob(path.replace("[", "[[]")))) or [path]


if sys.platform == "win32":
    import ctypes
    import msvcrt
    from ctypes import wintypes

    _GENERIC_READ, _OPEN_EXISTING = 0x8000_0000, 3
    _create_file = ctypes.WinDLL("kernel32", use_last_error=True).CreateFileW
    _create_file.restype = wintypes.HANDLE

    def open_shared(path: bytes) -> int:
        """Open for reading. Unlike `os.open`, it lets other programs rename and remove the file."""
        access = wintypes.DWORD(_GENERIC_READ)
        handle = _create_file(os.fsdecode(path), access, _SHARE_ALL, None, _OPEN_EXISTING, 0, None)
        if handle == wintypes.HANDLE(-1).value:
            raise ctypes.WinError(ctypes.get_last_error())
        return msvcrt.open_osfhandle(handle, os.O_RDONLY | os.O_NOINHERIT)
