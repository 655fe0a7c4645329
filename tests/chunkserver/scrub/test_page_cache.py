"""The scrub reads a real disk, and leaves the page cache as it was."""

import ctypes
import mmap
import resource
from contextlib import closing
from pathlib import Path

import pytest

from chunkserver.disk.format import DATA_OFFSET
from chunkserver.scrub.precheck import Precheck
from dfs.runtime.real.disk import RealDisk

MIB = 1 << 20
LENGTH_BYTES = 8 * MIB + 5


def resident_pages(path: Path) -> bytes:
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        flags = ctypes.create_string_buffer(-(-len(mapped) // mmap.PAGESIZE))
        start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(start, ctypes.c_size_t(len(mapped)), flags) == 0
        return flags.raw


def test_cached_pages_stay_and_others_do_not_come(tmp_path: Path) -> None:
    path = tmp_path / "replica"
    path.write_bytes(bytes(DATA_OFFSET + LENGTH_BYTES - 1) + b"x")  # its table says: all zeros
    with closing(RealDisk().open(str(path))) as file:
        file.datasync()
        file.forget(4 * MIB, 8 * MIB)
        before = resident_pages(path)
        if all(before):
            pytest.skip("this file system is in memory")
        sectors = resource.getrusage(resource.RUSAGE_SELF).ru_inblock
        precheck = Precheck(file, 1)
        precheck.length_bytes = LENGTH_BYTES
        for offset in range(0, LENGTH_BYTES, MIB):
            precheck.look(offset, MIB)
        sectors = resource.getrusage(resource.RUSAGE_SELF).ru_inblock - sectors
    assert any(before)
    assert resident_pages(path) == before
    assert 512 * sectors >= LENGTH_BYTES
    assert precheck.suspects == 1 << 128
