"""Lanes answer only from file systems that tell what is cached."""

import errno
import os

import pytest


@pytest.fixture(autouse=True)
def needs_cached_reads(tmp_path):
    (tmp_path / "probe").write_bytes(b"x")
    with (tmp_path / "probe").open("rb") as file:
        try:
            os.preadv(file.fileno(), [bytearray(1)], 0, os.RWF_NOWAIT)
        except OSError as error:
            if error.errno == errno.EOPNOTSUPP:
                pytest.skip("not on ext4, or another file system with RWF_NOWAIT")
