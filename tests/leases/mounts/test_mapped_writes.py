"""A file that is mapped on one mount, and written through that one and another one."""

import fcntl
import mmap
import os
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.syscalls import opened

pytestmark = pytest.mark.mount

WAYS = [os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_APPEND]
SIZE = 5_000


@pytest.mark.parametrize("size", [100, mmap.PAGESIZE - 6, SIZE])
def test_an_append_leaves_alone_what_another_mount_has_just_appended(
    sides: tuple[Path, Path], size: int
) -> None:
    """Though the kernel still sees the old end, and the last page was changed by a mapping."""
    here, there = (side / "f" for side in sides)
    here.write_bytes(b"a" * size)
    with opened(here, os.O_RDWR) as file, mmap.mmap(file, size) as mapped:
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
        with opened(there, os.O_WRONLY | os.O_APPEND) as other:
            os.write(other, b"there")
            os.fsync(other)
        mapped[size - 1] = ord("m")
        os.write(file, b"here")
        os.fsync(file)
    for path in (here, there):
        assert path.read_bytes() == b"a" * (size - 1) + b"mthere" + b"here"


steps = st.tuples(
    st.sampled_from(["here", "there", "mapped"]),
    st.sampled_from(WAYS),
    st.sampled_from([0, mmap.PAGESIZE - 2, SIZE - 3]),
    st.sampled_from([1, 3, SIZE]),
)


@settings(max_examples=10)
@given(todo=st.lists(steps, min_size=3, max_size=12))
def test_both_mounts_have_the_same_bytes_after_each_write(
    sides: tuple[Path, Path], todo: list[tuple[str, int, int, int]]
) -> None:
    here, there = (side / "f" for side in sides)
    expected = bytearray(b"a" * SIZE)
    here.write_bytes(expected)
    with opened(here, os.O_RDWR) as file, mmap.mmap(file, SIZE) as mapped:
        for number, (who, flags, offset, length) in enumerate(todo, start=1):
            data = bytes([number]) * length
            if who == "mapped":
                data = data[: SIZE - offset]
                mapped[offset : offset + len(data)] = data
                mapped.flush()
            else:
                with opened(here if who == "here" else there, flags) as writer:
                    if flags & os.O_APPEND:
                        offset = len(expected)
                        os.write(writer, data)
                    else:
                        os.pwrite(writer, data, offset)
            expected[offset : offset + len(data)] = data
            assert mapped[:] == expected[:SIZE]
            assert here.read_bytes() == there.read_bytes() == bytes(expected)
