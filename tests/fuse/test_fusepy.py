"""The package `fuse` and a module `fuse.py`, as fusepy installs it, work together."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = str(Path(__file__).parents[2])


@pytest.mark.parametrize("module_comes_first", [False, True])
def test_both_can_be_imported(tmp_path: Path, module_comes_first: bool) -> None:
    (tmp_path / "fuse.py").write_text("print('loaded')\nclass FUSE: pass\nclass Operations: pass\n")
    path = [str(tmp_path), ROOT] if module_comes_first else [ROOT, str(tmp_path)]
    program = f"""
import sys; sys.path[:0] = {path!r}
{"import dfs" if module_comes_first else ""}
from fuse.lifecycle import mountpoints; print(mountpoints.FILE_SYSTEM_TYPE)
from fuse import FUSE, Operations; print(FUSE.__name__)
"""
    printed = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert printed.split() == ["fuse.dfs", "loaded", "FUSE"]
