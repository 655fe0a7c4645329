"""A FUSE session on an inherited socket. It answers a request with what `fuse._calls` made of it.

    python -m tests.fuse.echo_session DESCRIPTOR

The request's pid chooses its fate, and an odd uid has it put back first, as a run of writes does.
"""

import json
import socket
import sys
from functools import partial

from fuse import _calls
from fuse.calls import SPLICE_READ

NAMES = "flock", "getlk", "setlk", "fallocate", "lseek", "copy_file_range", "ioctl", "statx"
DROPPED, WILD_ERRNO = 1, 2


def echo(name: str, request, *arguments) -> int | None:
    current = _calls.current()
    if current[2] not in (DROPPED, WILD_ERRNO):
        _calls.reply_data(request, encoded(name, arguments, current))
    return 1 << 40 if current[2] == WILD_ERRNO else None


def encoded(*values: object) -> bytes:
    return json.dumps(values, default=bytes.hex).encode()


def main(device: socket.socket) -> None:
    import pyfuse3  # after `_calls`
    import trio

    async def wait() -> bool:
        header = device.recv(40, socket.MSG_PEEK)
        if header and header[24] % 2:
            _calls.put_back(device.recv(_calls.request_bytes()))
        return bool(header)

    for name in NAMES:
        _calls.set_handler(name, partial(echo, name))
    _calls.set_flags(0, SPLICE_READ)  # as a mount does; splice(2) may cut a socket's packet short
    pyfuse3._wait_fuse_readable = wait
    pyfuse3.init(pyfuse3.Operations(), f"/dev/fd/{device.fileno()}", set())
    trio.run(pyfuse3.main, 1, 1)


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))
