"""An unmount that fusermount3 refuses, as under AppArmor, is not blamed on running programs."""

import pytest
import trio

from dfs.errors import Failure
from dfs.local import mounts
from dfs.runtime.real import RealEnv
from fuse.lifecycle import mountpoints


@pytest.mark.parametrize(
    ("reason", "said"),
    [("Permission denied", "denied.*as root"), ("Device or resource busy", "in use|busy$")],
)
def test_the_cause_is_named_and_root_needs_no_fusermount(tmp_path, monkeypatch, reason, said):
    gone = tmp_path / "gone"
    for name, script in {"fusermount3": f"echo {reason} >&2; exit 1", "umount": f">{gone}"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    for module in (mounts, mountpoints):
        monkeypatch.setattr(module, "mounted_at", lambda _: None if gone.exists() else object())

    async def down():
        await mounts.unmount(RealEnv("test"), str(tmp_path), patience_s=100)

    monkeypatch.setattr("os.geteuid", lambda: 1000)
    with pytest.raises(Failure, match=said):
        mountpoints.unmount(str(tmp_path), lazy=False)
    with pytest.raises(Failure, match=said):
        trio.run(down)
    if "denied" in reason:
        monkeypatch.setattr("os.geteuid", lambda: 0)
        trio.run(down)
