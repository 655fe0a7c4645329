"""Gives a mount its place in systemd's shutdown: after its users, and before the network.

systemd sees two things, and both need help:
- The mount. Once it is mounted, systemd derives its unit's order from the mount table, not from
  /etc/fstab. The kernel does not keep `_netdev`, so the mount would count as a local one, and be
  unmounted after the network is down. So the option goes into libmount's own table, utab.
- The process. It would belong to whatever ran mount(8). A login session is ended while services
  still use the mount, and nobody waits for the processes of a mount unit. So it moves to a scope of
  its own, which is stopped after the mount unit and before the network.

All of this is done only for root, on a machine that systemd runs, and in systemd's mount namespace.
`python -m fuse.lifecycle.systemd` marks the existing mounts, which an older release may have made.
"""

import logging
import os
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

from dfs.daemon.mountinfo import Mounted, mount_table
from dfs.errors import Code, Failure
from fuse.lifecycle.mountpoints import FILE_SYSTEM_TYPE

log = logging.getLogger(__name__)

SOCKET = "/run/systemd/private"  # unlike the system bus, it exists on every machine, and early
ANSWER_S = 30.0
STOP_MARGIN_S = 30.0  # systemd waits so much longer for the process than that waits for the cluster


def is_in_charge() -> bool:
    """Whether systemd sees this process's mounts, and takes its orders."""
    try:
        is_root = os.geteuid() == 0 and os.path.isdir("/run/systemd/system")
        return is_root and os.readlink("/proc/1/ns/mnt") == os.readlink("/proc/self/ns/mnt")
    except OSError:
        return False


def mark_as_network(mounted: Mounted) -> None:
    """Have systemd order the mount after the network. A failure is logged."""
    if not is_in_charge():
        return
    place = mounted.mountpoint
    try:
        if _is_local_in_fstab(place):
            text = "%s: add _netdev in /etc/fstab, or services lose this mount early at a shutdown"
            log.warning(text, place)
        elif "_netdev" not in _options(place, "--mtab"):  # it stays when a process is replaced
            fake = "mount", "--fake", "--internal-only", "--no-canonicalize", "-o", "_netdev"
            _run(*fake, "-t", mounted.kind, "--source", mounted.source, "--target", place)
    except Failure as failure:
        log.warning("%s: a shutdown may stop the network first: %s", place, failure.message)


def _is_local_in_fstab(mountpoint: str) -> bool:
    """Whether the network waits for this mount at boot. The reverse order would be a cycle then."""
    options = _options(mountpoint, "--fstab")
    return bool(options) and "_netdev" not in options and "nofail" not in options


def _options(mountpoint: str, table: str) -> list[str]:
    """The mount's options in one of findmnt's tables; none if it is not listed."""
    found = _run("findmnt", table, "-n", "-o", "OPTIONS", "--mountpoint", mountpoint, codes=(0, 1))
    return found.replace(",", " ").split()


def _run(*command: str, codes: tuple[int, ...] = (0,)) -> str:
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=ANSWER_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(Code.CONFIG, f"{command[0]}: {error}") from None
    if done.returncode not in codes:
        raise Failure(Code.CONFIG, " ".join(os.fsdecode(done.stderr).split()))
    return os.fsdecode(done.stdout).strip()


def enter_scope(mountpoint: str, sync_timeout_s: float) -> None:
    """Move this process, and so its future children, to a scope of their own. Raises Failure."""
    if not is_in_charge():
        return
    unit = _run("systemd-escape", "--path", "--suffix=mount", "--", mountpoint)
    properties = {
        "Description": ("s", f"dfs process of {unit}"),
        "PIDs": ("au", [os.getpid()]),
        "After": ("as", ["network.target", "network-online.target"]),
        "Before": ("as", [] if _is_local_in_fstab(mountpoint) else [unit]),
        "TimeoutStopUSec": ("t", int(min(sync_timeout_s + STOP_MARGIN_S, 1e9) * 1e6)),
        "CollectMode": ("s", "inactive-or-failed"),
    }
    try:
        _start_scope(f"dfs-mount-{os.getpid()}.scope", properties)
    except (OSError, ImportError) as error:
        raise Failure(Code.CONFIG, f"systemd cannot be asked: {error}") from None


def _start_scope(name: str, properties: dict[str, Any]) -> None:
    """Call StartTransientUnit over D-Bus, and wait until its job is done."""
    from jeepney import DBusAddress, HeaderFields, MessageType, new_method_call

    service = "org.freedesktop.systemd1"
    manager = DBusAddress("/org/freedesktop/systemd1", service, f"{service}.Manager")
    # The order is for stopping. The start must not wait for a network that waits for this mount.
    about: tuple[Any, ...] = name, "ignore-dependencies", list(properties.items()), []
    call = new_method_call(manager, "StartTransientUnit", "ssa(sv)a(sa(sv))", about)
    for message in _answers(call):
        if message.header.message_type is MessageType.error:
            raise Failure(Code.CONFIG, f"systemd refuses {name}: {message.body[0]}")
        if message.header.fields.get(HeaderFields.member) == "JobRemoved" and name in message.body:
            if message.body[-1] == "done":
                return
            break
    raise Failure(Code.CONFIG, f"{name} did not start: see `journalctl -u {name}`")


def _answers(call: Any) -> Iterator[Any]:
    """Send a call to systemd, and yield the messages that it sends."""
    from jeepney import Parser
    from jeepney.auth import BEGIN, make_auth_external

    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(ANSWER_S)
        connection.connect(SOCKET)
        # BEGIN goes along: systemd overlooks a call that it reads together with that line.
        connection.sendall(b"\0" + make_auth_external() + BEGIN)
        if connection.recv(1024).startswith(b"OK"):
            connection.sendall(call.serialise(serial=1))
            parser = Parser()
            while data := connection.recv(1 << 16):
                yield from parser.feed(data)


if __name__ == "__main__":
    for found in mount_table():
        if found.kind == FILE_SYSTEM_TYPE:
            mark_as_network(found)
