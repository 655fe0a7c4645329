"""Has the system start `dfs drive run` when the user logs in: by systemd, launchd or Windows."""

import os
import plistlib
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from dfs.config.text_file import absolute_path

NAME = "dfs-drive"
COMMAND = sys.executable, "-m", "dfs.cli.main", "drive", "run"
_PROXIES = "HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"
_PATHS = "XDG_CONFIG_HOME", "SSL_CERT_FILE", "SSL_CERT_DIR"


class Entry(NamedTuple):
    """A file, and the commands that start and stop what it describes."""

    path: Path
    data: bytes
    start: list[str]
    stop: list[str]


def _variables() -> dict[str, str]:
    """Return the settings of this shell that the system's own environment would lack."""
    found = {name: value for name, value in os.environ.items() if name.upper() in _PROXIES}
    return found | {
        name: absolute_path(os.environ[name]) for name in _PATHS if os.environ.get(name)
    }


def entry(platform: str = sys.platform) -> Entry:
    home = Path.home()
    variables = _variables()
    if platform == "darwin":
        path = home / "Library/LaunchAgents" / f"{NAME}.plist"
        agent = {"Label": NAME, "ProgramArguments": COMMAND, "KeepAlive": True}
        data = plistlib.dumps(agent | {"EnvironmentVariables": variables})
        return Entry(
            path, data, *(["launchctl", how, "-w", str(path)] for how in ("load", "unload"))
        )
    if platform == "win32":
        roaming = Path(os.environ.get("APPDATA") or home / "AppData/Roaming")
        path = roaming / "Microsoft/Windows/Start Menu/Programs/Startup" / f"{NAME}.cmd"
        script = [
            "@chcp 65001 >nul",  # or cmd.exe reads the next lines in the OEM code page
            *(f'@set "{name}={value}"' for name, value in variables.items()),
            f'@start "{NAME}" /min "{COMMAND[0]}" {" ".join(COMMAND[1:])}\r\n',
        ]
        return Entry(path, "\r\n".join(script).replace("%", "%%").encode(), [], [])
    lines = [
        "[Unit]\nDescription=dfs drive: keeps local folders synced\n\n[Service]",
        "ExecStart=" + " ".join(_quoted(word).replace("$", "$$") for word in COMMAND),
        *(f"Environment={_quoted(f'{name}={value}')}" for name, value in variables.items()),
        "Restart=on-failure\nRestartSec=10\n\n[Install]\nWantedBy=default.target\n",
    ]
    path = Path(
        variables.get("XDG_CONFIG_HOME") or home / ".config", "systemd/user", f"{NAME}.service"
    )
    start = ["systemctl", "--user", "enable", "--now", str(path)]
    stop = ["systemctl", "--user", "disable", "--now", path.name]
    return Entry(path, os.fsencode("\n".join(lines)), start, stop)


def tray_entry() -> Entry:
    """The desktop starts the icon, since systemd's services may begin before it."""
    config = _variables().get("XDG_CONFIG_HOME") or Path.home() / ".config"
    program = re.sub(r'["`$\\]', r"\\\g<0>", COMMAND[0]).replace("\\", "\\\\").replace("%", "%%")
    command = f'"{program}" {" ".join(COMMAND[1:-1])} tray'
    text = f"[Desktop Entry]\nType=Application\nName=dfs drive\nExec={command}\n"
    return Entry(Path(config, "autostart", f"{NAME}-tray.desktop"), os.fsencode(text), [], [])


def _quoted(word: str) -> str:
    """Quote as systemd wants it."""
    for old, new in (("\\", "\\\\"), ('"', '\\"'), ("%", "%%"), ("\n", "\\n")):
        word = word.replace(old, new)
    return f'"{word}"'


def run(command: list[str]) -> str:
    """Returns why the command has failed, or ""."""
    try:
        done = (
            subprocess.run(command, capture_output=True, text=True, check=False)
            if command
            else None
        )
    except OSError as error:
        return f"{command[0]}: {error.strerror}"
    return (done.stderr.strip() or f"{command[0]} has failed") if done and done.returncode else ""
