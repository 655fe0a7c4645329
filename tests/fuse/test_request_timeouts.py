"""No mount begins on a machine whose kernel would end it when a program waits."""

import pytest

from dfs.errors import Failure
from fuse.lifecycle.request_timeouts import NAMES, must_be_off


@pytest.mark.parametrize("name", NAMES)
def test_a_timeout_is_refused_with_its_remedy(tmp_path, name):
    must_be_off(tmp_path)  # a kernel without these settings
    for one in NAMES:
        (tmp_path / one).write_text("0\n")
    must_be_off(tmp_path)
    (tmp_path / name).write_text("600\n")
    with pytest.raises(Failure, match=f"600 s: run `sysctl fs.fuse.{name}=0`"):
        must_be_off(tmp_path)
