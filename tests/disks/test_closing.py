"""An error of close(2) is a loss if the file has unsynced changes, and harmless otherwise."""

import errno
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from master.backup.actions import Output
from tests.disks.rig import build
from tests.simulation.world import World
from tests.support.errnos import UNKNOWN_ERRNO

LOSSES = ("written", "written again", "truncated", "punched")


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return build(tmp_path_factory.mktemp("faulty"))


@pytest.mark.long_except(str(errno.EINTR), str(errno.ENOSPC))
@pytest.mark.parametrize(
    "code", [errno.EIO, errno.ENOSPC, errno.EDQUOT, errno.EINTR, UNKNOWN_ERRNO]
)
def test_only_unsynced_changes_make_it_an_error_and_no_descriptor_stays(tmp_path, library, code):
    (disk := tmp_path / "disk").mkdir()
    (faults := tmp_path / "faults").write_text(f"close {code} {disk}\n")
    done = subprocess.run(
        [sys.executable, "-m", "tests.disks.closing", disk],
        env={**os.environ, "LD_PRELOAD": str(library), "DFS_FAULTS": str(faults)},
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stderr == ""
    assert json.loads(done.stdout) == {"errors": dict.fromkeys(LOSSES, errno.EIO), "leaked": 0}


def test_an_unfinished_dump_is_deleted_although_it_cannot_be_closed():
    world = World(1)
    output = Output(world.env("node"), "/dump")
    output.write(b"half")
    world.disk("node").fail("/", errno.EDQUOT, "close")
    with pytest.raises(OSError, match="quota"):
        output.close()
    assert world.disk("node").files("/") == []
