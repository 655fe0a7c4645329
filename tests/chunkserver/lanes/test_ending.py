"""What a real thread leaves behind: no plain data in memory, and no wait for a disk that hangs."""

import math
import os
import socket
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from chunkserver.lanes._native import Sources, Thread
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc import codec, frame
from dfs.runtime.real.lane import Link
from tests.simulation.lane import Frame
from tests.waiting import until

READ = ReadChunks((ReadChunk(7, 1, 0, BLOCK_BYTES),), takes_digests=True)
REQUEST = Frame(frame.Kind.REQUEST, 5, codec.encode(READ)).encode()
MAPPING_MAX_BYTES = 256 << 20  # sanitizers reserve much more


class Rig(ExitStack):
    """A thread that serves one block from that descriptor."""

    def __init__(self, descriptor):
        super().__init__()
        self.peer, peer = map(self.enter_context, socket.socketpair())
        self.python, python = map(self.enter_context, socket.socketpair())
        for end in (peer, python):
            end.setblocking(False)
        sources = Sources()
        sources.publish_file(7, 1, descriptor, 0, BLOCK_BYTES, b"checksum")
        self.thread = Thread(sources, Link(peer.fileno(), None, python.fileno(), b""))
        self.thread.admit(math.inf, needs_permits=False)
        self.enter_context(closing(self.thread)).start()

    def discard_answer(self):
        """Receive it in pieces that are too small for a secret. Returns its payload's length."""
        prefix = self.peer.recv(frame.PREFIX_BYTES, socket.MSG_WAITALL)
        prefix = frame.parse(prefix, 0, frame.FrameLimits(1 << 20, 1 << 20))
        left_bytes = prefix.header_bytes + prefix.payload_bytes
        while left_bytes:
            left_bytes -= len(self.peer.recv(min(left_bytes, 16)))
        return prefix.payload_bytes


def is_in_memory(first, second):
    """Whether this process has these halves of a secret in a row. It keeps no copy of them."""
    with open("/proc/self/mem", "rb", buffering=0) as memory:
        for line in Path("/proc/self/maps").read_text().splitlines():
            span, rights, *_ = line.split()
            start, stop = (int(address, 16) for address in span.split("-"))
            if rights != "rw-p" or stop - start > MAPPING_MAX_BYTES:
                continue
            copy, at, is_found = bytearray(stop - start), 0, False
            with suppress(OSError):
                os.preadv(memory.fileno(), [copy], start)
            while at := copy.find(first, at) + 1:
                is_found |= copy.startswith(second, at - 1 + len(first))
                copy[at - 1] ^= 1
            if is_found:
                return True
    return False


@pytest.mark.parametrize("answerer", ["thread", "python"])
def test_an_idle_thread_keeps_no_plain_data(tmp_path, answerer):
    halves = os.urandom(16), os.urandom(16)
    with (tmp_path / "file").open("w+b", buffering=0) as file, Rig(file.fileno()) as rig:
        for part in (bytes(BLOCK_BYTES - 32), *halves):
            file.write(part)
        for _ in range(3):  # malloc gives its first large block back to the kernel
            if answerer == "thread":
                rig.peer.sendall(REQUEST)
            else:
                for part in (frame.pack(frame.Kind.REPLY, 5, 0, 32), *halves):
                    rig.python.sendall(part)
            assert rig.discard_answer()
        until(lambda: not is_in_memory(*halves))


def close_during_a_read():
    disk, file = socket.socketpair()

    def abandoned_thread():
        with Rig(file.fileno()) as rig:
            rig.peer.sendall(REQUEST)
            disk.recv(1)
        return rig.thread

    thread = abandoned_thread()
    assert thread.lingers()
    reused = [end for _ in range(2) for end in socket.socketpair()]  # the numbers of the lane's
    disk.send(b"x")
    until(lambda: not thread.lingers())
    for end in reused:
        end.setblocking(False)
        with pytest.raises(BlockingIOError):
            end.recv(1)
    abandoned_thread()  # neither freeing it nor the end of the process may wait


def test_closing_waits_for_no_disk(tmp_path):
    source, library = Path(__file__).with_name("hung_disk.c"), tmp_path / "hung_disk.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    preloaded = {"LD_PRELOAD": f"{os.environ.get('LD_PRELOAD', '')} {library}"}
    command = [sys.executable, "-c", f"import {__name__} as test; test.close_during_a_read()"]
    subprocess.run(command, env=os.environ | preloaded, check=True, timeout=60)
