"""One file by several ways at once: mapped, through the kernel's page cache, and past it."""

import mmap
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.syscalls import opened

pytestmark = pytest.mark.mount

PAGE = mmap.PAGESIZE
MAPPED = 2 * PAGE + 1_808  # bytes, so that the last page is not a full one
WAYS = {
    "write": os.O_WRONLY,
    "write direct": os.O_WRONLY | os.O_DIRECT,
    "write synced": os.O_WRONLY | os.O_SYNC,
    "append": os.O_WRONLY | os.O_APPEND,
    "read": os.O_RDONLY,
    "read direct": os.O_RDONLY | os.O_DIRECT,
    "read and write": os.O_RDWR,
    "read and write direct": os.O_RDWR | os.O_DIRECT,
    "read and append": os.O_RDWR | os.O_APPEND,
}
READING = [way for way in WAYS if way.startswith("read")]
WRITING = [way for way, flags in WAYS.items() if flags & os.O_ACCMODE != os.O_RDONLY]


class Everywhere:
    """A file that is open and mapped in all ways, and what it has to hold."""

    def __init__(self, path: Path, stack: ExitStack) -> None:
        self.path = path
        self.expected = bytearray(os.urandom(MAPPED))
        path.write_bytes(self.expected)
        self.files = {way: stack.enter_context(opened(path, WAYS[way])) for way in WAYS}
        whole = self.files["read and write"]
        self.shared = stack.enter_context(mmap.mmap(whole, MAPPED))
        self.private = {
            way: stack.enter_context(
                mmap.mmap(self.files[way], MAPPED, flags=mmap.MAP_PRIVATE, prot=mmap.PROT_READ)
            )
            for way in ("read", "read and append")
        }

    def write(self, way: str, offset: int, data: bytes) -> None:
        if WAYS[way] & os.O_APPEND:
            offset = len(self.expected)
            assert os.write(self.files[way], data) == len(data)
        else:
            assert os.pwrite(self.files[way], data, offset) == len(data)
        self.expected[offset:] = self.expected[offset:].ljust(len(data), b"\0")
        self.expected[offset : offset + len(data)] = data

    def store(self, offset: int, data: bytes) -> None:
        """Through the shared mapping."""
        data = data[: MAPPED - offset]
        self.shared[offset : offset + len(data)] = data
        self.expected[offset : offset + len(data)] = data

    def look(self, way: str) -> None:
        if way == "shared":
            assert self.shared[:] == self.expected[:MAPPED]
        elif way in self.private:
            assert self.private[way][:] == self.expected[:MAPPED]
        assert way not in WAYS or self._read(self.files[way]) == self.expected

    def _read(self, file: int) -> bytes:
        return os.pread(file, len(self.expected) + 1, 0)

    def look_everywhere(self) -> None:
        for way in ("shared", *READING):
            self.look(way)
        assert self.path.read_bytes() == self.expected


@contextmanager
def everywhere(path: Path) -> Iterator[Everywhere]:
    with ExitStack() as stack:
        yield Everywhere(path, stack)


@pytest.mark.parametrize("way", WRITING)
def test_a_mapping_sees_a_write_at_once_and_keeps_what_it_changed_beside_it(
    mounted: Path, way: str
) -> None:
    with everywhere(mounted / "f") as file:
        file.store(MAPPED - 1_000, b"mapped")
        file.write(way, MAPPED - 900, b"written")
        file.look("shared")
        os.fsync(file.files[way])
        file.shared.flush()
        file.look_everywhere()


offsets = st.sampled_from([0, 1, PAGE - 3, PAGE, PAGE + 100, 2 * PAGE, MAPPED - 4])
lengths = st.sampled_from([1, 7, PAGE, PAGE + 1, 3 * PAGE])
steps = st.one_of(
    st.tuples(st.just("write"), st.sampled_from(WRITING), offsets, lengths),
    st.tuples(st.just("store"), st.none(), offsets, lengths),
    st.tuples(st.just("look"), st.sampled_from(["shared", *READING]), st.none(), st.none()),
    st.tuples(st.sampled_from(["fsync", "msync", "stat"]), st.none(), st.none(), st.none()),
)


@settings(max_examples=30)
@given(todo=st.lists(steps, min_size=4, max_size=20))
def test_all_ways_lead_to_the_same_bytes_in_whatever_order(
    mounted: Path, todo: list[tuple[str, str, int, int]]
) -> None:
    with everywhere(mounted / "f") as file:
        for number, (what, way, offset, length) in enumerate(todo, start=1):
            if what == "write":
                file.write(way, offset, bytes([number]) * length)
            elif what == "store":
                file.store(offset, bytes([number]) * length)
            elif what == "look":
                file.look(way)
            elif what == "fsync":
                os.fsync(file.files["write"])
            elif what == "msync":
                file.shared.flush()
            else:
                file.path.stat()
        file.look_everywhere()


# Counts up in the first byte of the file until its standard input ends.
STORING = """
import mmap, os, select, sys
mapped = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
print("ready", flush=True)
while not select.select([sys.stdin], [], [], 0)[0]:
    for number in range(1, 200):
        mapped[0] = number
mapped[1] = 77
"""


@pytest.mark.parametrize("way", ["write", "append", "read and append", "read and write"])
def test_no_write_is_lost_beside_a_program_that_keeps_changing_the_page(
    mounted: Path, way: str
) -> None:
    path, count = mounted / "f", 100
    appends = WAYS[way] & os.O_APPEND
    path.write_bytes(bytes(100 if appends else PAGE))
    with opened(path, WAYS[way]) as file, opened(path, os.O_RDONLY) as reader:
        pipe = subprocess.PIPE
        command = [sys.executable, "-c", STORING, str(path)]
        with subprocess.Popen(command, stdin=pipe, stdout=pipe) as storing:
            assert storing.stdout is not None
            assert storing.stdout.readline() == b"ready\n"
            for number in range(100, 100 + count):
                if appends:
                    os.write(file, b"w")
                else:
                    os.pwrite(file, b"w", number)
                assert os.pread(reader, 1, number) == b"w"
            storing.communicate()
        os.fsync(file)
    found = path.read_bytes()
    assert (found[1], found[100 : 100 + count]) == (77, b"w" * count)
