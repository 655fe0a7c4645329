"""File handles, as NFS servers keep them: name_to_handle_at(2) and open_by_handle_at(2)."""

import errno
import os
from pathlib import Path

import pytest

from tests.support.syscalls import handle_of, open_by
from tests.waiting import pause

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(os.geteuid() != 0, reason="handles are opened by root only"),
]


def test_a_handle_is_good_for_as_long_as_the_file_has_a_name(sides: tuple[Path, Path]) -> None:
    here, there = sides
    path = here / "f"
    path.write_bytes(b"data")
    handle = handle_of(path)
    path.rename(here / "g")
    os.link(here / "g", here / "h")
    (there / "g").unlink()
    file = open_by(handle, here)
    assert os.read(file, 9) == b"data"
    os.close(file)
    (here / "h").unlink()

    def is_stale_after(seconds: float) -> bool:
        pause(seconds)
        try:
            os.close(open_by(handle, here))
        except OSError as error:
            assert error.errno == errno.ESTALE  # noqa: PT017
            return True
        return False

    # It lives for as long as the mount has not heard of close(2), here and above.
    assert any(is_stale_after(seconds) for seconds in (0.0, 0.1, 1.0, 10.0))
