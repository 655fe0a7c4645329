"""Which requests a run answers: `fuse/_runs.c` on a socket in place of /dev/fuse, and its twin."""

import errno
import importlib.util
import math
import os
import random
import socket
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from dfs.client.file.runs import RunLimits
from fuse import _runs
from fuse.calls import READ, WRITE, WRITE_CACHE
from fuse.runs import SMALL_BYTES, Answered, Writer
from tests.house import ROOT
from tests.simulation import run_twin as twin
from tests.simulation.run_twin import question, request, write
from tests.waiting import until

W = Writer(inode=5, handle=7, flags=os.O_RDWR, uid=1000, gid=100)
LIMITS = RunLimits(start_max=1000, stop_max=1 << 30, budget_bytes=1 << 30, until_s=math.inf)
INTERRUPT = 36
FUZZ_SEEDS = int(os.environ.get("DFS_FUZZ_SEEDS", "300"))
boottime = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
Outcome = tuple[Answered, list[bytes]]  # with the replies
Answer = Callable[..., Outcome]


def in_python(requests, limits: RunLimits = LIMITS, memory_bytes: int = 0) -> Outcome:
    replies: list[bytes] = []
    return twin.answer(requests, replies.append, boottime, W, limits), replies


def in_c(requests, limits: RunLimits = LIMITS, memory_bytes: int = 2 * SMALL_BYTES) -> Outcome:
    """The socket blocks, so that nothing depends on how fast the other thread is."""
    kernel, device = socket.socketpair(type=socket.SOCK_SEQPACKET)

    def ask() -> Iterator[bytes]:
        with kernel:
            for one in requests:
                kernel.send(one)
                if not (reply := kernel.recv(100)):
                    return
                yield reply

    with device, ThreadPoolExecutor(1) as pool:
        replies = pool.submit(list, ask())
        answered = _runs.answer(device.fileno(), bytearray(memory_bytes), 0.0, W, limits)
        device.shutdown(socket.SHUT_WR)
        return Answered(*answered), replies.result()


both = pytest.mark.parametrize("answer", [in_c, in_python])


@both
def test_writes_are_answered_in_order_and_neighbours_joined(answer: Answer) -> None:
    writes = [write(W, 1000, b"ab", 4), write(W, 1002, b"c", 6), write(W, 1001, b"x", 8)]
    began_s = boottime()
    answered, replies = answer([question(W), *writes])
    assert answered._replace(written_s=0) == ([(1000, b"abc"), (1001, b"x")], 0, 3, 1, b"")
    assert began_s < answered.written_s < boottime()
    assert twin.REFUSAL.unpack(replies[0]) == (16, -errno.ENODATA, 2)
    sizes = [twin.WRITTEN.unpack(reply) for reply in replies[1:]]
    assert sizes == [(24, 0, 4, 2), (24, 0, 6, 1), (24, 0, 8, 1)]


BODY = write(W, 0, b"data")[twin.HEADER.size :]
ENDINGS = {
    **{name: write(W._replace(**{name: 9}), 0, b"x") for name in W._fields},
    "mapping": write(W, 0, b"x", how=WRITE_CACHE),
    "gap": write(W, 1001, b"x"),
    "large": write(W, 0, bytes(SMALL_BYTES)),
    "empty": write(W, 0, b""),
    "read": request(W, READ, BODY),
    "interrupt": request(W, INTERRUPT, bytes(8)),
    "other attribute": question(W, b"security.capabilitx\0"),
    "other file's capability": question(W._replace(inode=9)),
    "wrong length": bytes(4) + write(W, 0, b"x")[4:],
    "wrong size": request(W, WRITE, BODY + b"more"),
    "no header": b"short",
}


@both
def test_any_other_request_ends_the_run_and_is_returned(answer: Answer) -> None:
    for name, other in ENDINGS.items():
        answered, replies = answer([write(W, 0, b"a"), other, write(W, 1, b"b")])
        assert (answered.pieces, answered.left, len(replies)) == ([(0, b"a")], other, 1), name


@both
def test_a_run_ends_exactly_at_each_limit(answer: Answer) -> None:
    for limits, writes in [
        ({"stop_max": 10}, [(0, 10), (10, 1)]),
        ({"start_max": 2**64 - 1}, [(2**64 - 1, 2)]),
        ({"budget_bytes": 2 * 256 + 30}, [(0, 10), (10, 10), (0, 10), (10, 1)]),
        ({}, [(0, 1)] * twin.RUN_PIECES + [(1, 1), (0, 1)]),
        ({}, [(0, twin.RUN_BYTES // 32)] * 32 + [(0, 1)]),
    ]:
        requests = [write(W, offset, bytes(size)) for offset, size in writes]
        answered, _ = answer(requests, LIMITS._replace(**limits))
        assert (answered.writes, answered.left) == (len(writes) - 1, requests[-1]), limits


@both
def test_a_request_that_is_read_too_late_is_not_answered(answer: Answer) -> None:
    limits = LIMITS._replace(until_s=boottime() + 0.05)

    def late() -> Iterator[bytes]:
        until(lambda: boottime() > limits.until_s)
        yield write(W, 0, b"x")

    answered, replies = answer(late(), limits)
    assert answered.pieces == replies == []


def test_a_pause_or_a_broken_device_ends_the_run() -> None:
    kernel, device = socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    with kernel, device:
        kernel.send(write(W, 0, b"x"))
        assert _runs.answer(device.fileno(), bytearray(100), 1e-4, W, LIMITS)[0] == [(0, b"x")]
    assert _runs.answer(-1, bytearray(100), math.inf, W, LIMITS) == ([], 0, 0, 0, b"")


def fuzzed(chance: random.Random) -> bytes:
    """A request: mostly a valid one, or else one that is cut, extended or has other bytes."""
    size = chance.choice((1, 8, 8, 8, 4096, SMALL_BYTES - 1))
    offset = 8 * chance.randrange(4) if chance.random() < 0.95 else 2**64 - chance.randint(1, 9)
    valid = question(W) if chance.random() < 0.3 else write(W, offset, chance.randbytes(size))
    data = bytearray(valid)
    while chance.random() < 0.2:
        at = chance.randrange(min(len(data), 90))
        if chance.random() < 0.6:
            data[at] = chance.choice((0, 255, data[at] ^ 1 << chance.randrange(8)))
        else:
            data[at + 1 :] = chance.randbytes(chance.choice((0, 0, 1, 50)))
            data[:4] = len(data).to_bytes(4, sys.byteorder)
    return bytes(data)


def test_both_agree_on_fuzzed_requests() -> None:
    """The memory has no room to spare, so that `scripts/sanitize` sees reads behind a request."""
    for seed in range(FUZZ_SEEDS):
        chance = random.Random(seed)
        requests = [fuzzed(chance) for _ in range(chance.choice((1, 2, 20)))]
        bounds = chance.choices((0, 16, 5000, 1 << 20, 2**64 - 1), (1, 1, 2, 4, 4), k=3)
        case = requests, RunLimits(*bounds, math.inf), max(map(len, requests))
        (ours, replies), (theirs, expected) = in_c(*case), in_python(*case)
        assert ours._replace(written_s=0) == theirs._replace(written_s=0), f"seed {seed}"
        assert replies == expected, f"seed {seed}"


# The conditions of the C that a mutant replaces with 0, by the test that must find it.
MUTANTS = {
    test_writes_are_answered_in_order_and_neighbours_joined: (
        "run->pieces[run->count - 1].stop != in.offset",
        "stop > run->start_max",
    ),
    test_any_other_request_ends_the_run_and_is_returned: (
        "header.len != length",
        "header.nodeid != run->inode",
        "header.uid != run->uid",
        "header.gid != run->gid",
        "memcmp(body + at, CAPABILITY, sizeof CAPABILITY)",
        "in.size != length - sizeof in",
        "in.size >= SMALL_BYTES",
        "in.fh != run->handle",
        "in.flags != run->flags",
        "in.write_flags & FUSE_WRITE_CACHE",
        "in.offset > run->start_max",
    ),
    test_a_run_ends_exactly_at_each_limit: (
        "stop < in.offset",
        "stop > run->stop_max",
        "charge > run->budget",
    ),
    test_a_request_that_is_read_too_late_is_not_answered: ("now_s >= run->until_s",),
}


@pytest.mark.long
@pytest.mark.parametrize(("test", "rule"), [(t, rule) for t in MUTANTS for rule in MUTANTS[t]])
def test_a_mutant_is_found(
    test, rule: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, built = (ROOT / "fuse/_runs.c").read_text(), tmp_path / "_runs.so"
    assert source.count(rule) == 1
    command = [
        "cc",
        "-shared",
        "-fPIC",
        "-I",
        sysconfig.get_path("include"),
        "-o",
        built,
        "-xc",
        "-",
    ]
    subprocess.run(command, input=source.replace(rule, "0"), text=True, check=True)
    mutant = importlib.util.module_from_spec(importlib.util.spec_from_file_location("_runs", built))
    monkeypatch.setattr(_runs, "answer", mutant.answer)
    with pytest.raises(AssertionError):
        test(in_c)
