"""Reports the state of this process to the service manager.

This is sd_notify(3), for systemd's Type=notify.

The manager names a datagram socket in NOTIFY_SOCKET. Without that variable nothing is sent. A
message has one or more lines of the form NAME=VALUE.
"""

import logging
import os
import socket
import time

log = logging.getLogger(__name__)

VARIABLE = "NOTIFY_SOCKET"
READY = "READY=1"
STOPPING = "STOPPING=1"


class Ready:
    """A trio.TaskStatus for the serving task: once that has started, the process is ready."""

    def started(self, value: object = None) -> None:
        """`value` is the address on which the process serves."""
        notify(f"{READY}\nSTATUS=Serving on {value}" if value else READY)


def reloading() -> str:
    """Return the message that the configuration is being read again. `READY` must follow."""
    return f"RELOADING=1\nMONOTONIC_USEC={time.monotonic_ns() // 1000}"


def notify(state: str) -> None:
    """Send a message to the service manager, if there is one."""
    address = os.environ.get(VARIABLE)
    if not address:
        return
    if address.startswith("@"):  # an abstract socket, without a file
        address = f"\0{address[1:]}"
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.sendto(state.encode(), address)
    except OSError as error:
        log.warning("cannot send %s to the service manager: %s", state.split("\n")[0], error)
