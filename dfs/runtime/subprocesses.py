"""Runs work that is not trusted, each piece in a process of its own.

A new interpreter takes a tenth of a second. So a *fork server* loads the code once, and forks for
each job. It inherits no environment and no open file, and never reads a job's data: the job gets
its input and output as two anonymous files. So no job learns anything about another one.

A request is one packet on the server's standard input: JSON `[timeout in seconds, arguments]`, with
the two files. The answer is one byte, 0 for success.
"""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress

from dfs.runtime.network import Buffer

IDLE_S = 60.0  # without a job, after which a server ends
PACKET_BYTES = 4096


class ForkServer:
    """A server that is started when it is needed. It does one job at a time."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._socket: socket.socket | None = None
        self._stop: Callable[[], object] = lambda: None

    def filtered(
        self, arguments: Sequence[object], data: Buffer, timeout_s: float, most_bytes: int
    ) -> bytes:
        """Return a job's output for that input; b"" if it fails, or takes or writes too much.

        This blocks: use `Env.run_blocking`. Raises OSError if the server cannot be started.
        """
        request = json.dumps([timeout_s, arguments]).encode()
        with (
            open(os.memfd_create("input"), "r+b") as source,
            open(os.memfd_create("output"), "r+b") as target,
        ):
            source.write(data)
            source.seek(0)
            files = source.fileno(), target.fileno()
            answer = self._ask(request, files) or self._ask(request, files)  # it may have been idle
            if not answer:
                raise OSError("the fork server has ended")
            target.seek(0)
            found = target.read(most_bytes + 1) if answer == b"\0" else b""
        return found if len(found) <= most_bytes else b""

    def _ask(self, request: bytes, files: Sequence[int]) -> bytes:
        channel, answer = self._socket or self._start(), b""
        with suppress(ConnectionError):
            socket.send_fds(channel, [request], files)
            answer = channel.recv(1)
        if not answer:
            self._socket = None
            self._stop()
        return answer

    def _start(self) -> socket.socket:
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            nothing = subprocess.DEVNULL
            process = subprocess.Popen(
                self._command,
                stdin=theirs.fileno(),
                stdout=nothing,
                stderr=nothing,
                env={},
                cwd="/",
                start_new_session=True,
            )
        self._socket, self._stop = ours, weakref.finalize(self, _end, ours, process)
        return ours


def _end(channel: socket.socket, process: subprocess.Popen[bytes]) -> None:
    channel.close()
    process.kill()
    process.wait()


def serve_forks(job: Callable[..., None]) -> None:
    """Be a fork server. `job` gets a request's arguments, and uses standard input and output."""
    channel = socket.socket(fileno=os.dup(0))
    while select.select([channel], [], [], IDLE_S)[0]:
        request, files, _, _ = socket.recv_fds(channel, PACKET_BYTES, 2)
        if not request:
            return
        timeout_s, arguments = json.loads(request)
        if not (pid := os.fork()):
            code = 1
            try:
                channel.close()
                for number, file in enumerate(files):
                    os.dup2(file, number)
                job(*arguments)
                sys.stdout.flush()
                code = 0
            finally:
                os._exit(code)
        for file in files:
            os.close(file)
        channel.send(b"\0" if _succeeds(pid, timeout_s) else b"\1")


def _succeeds(pid: int, timeout_s: float) -> bool:
    handle = os.pidfd_open(pid)
    if not select.select([handle], [], [], timeout_s)[0]:
        os.kill(pid, signal.SIGKILL)
    os.close(handle)
    return os.waitpid(pid, 0)[1] == 0
