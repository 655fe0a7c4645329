"""The paths and options of mounts."""

import os
from pathlib import Path

import pytest

from fuse.lifecycle.mounting import MountOptions
from fuse.lifecycle.mountpoints import resolved


def test_a_path_is_resolved_but_for_its_last_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = tmp_path / "real"
    (real / "mount").mkdir(parents=True)
    (tmp_path / "link").symlink_to("real")
    assert resolved(str(tmp_path / "link" / "mount")) == os.path.realpath(real / "mount")
    monkeypatch.chdir(real)
    assert resolved("mount/") == os.path.realpath(real / "mount")
    assert resolved("/") == "/"


def test_a_cluster_name_cannot_smuggle_mount_options() -> None:
    options = MountOptions("/m", "a,ro,dev b", True).options
    assert options == {
        "nosuid",
        "nodev",
        "default_permissions",
        "fsname=dfs#a_ro_dev_b",
        "subtype=dfs",
        "allow_other",
    }
    assert "allow_other" not in MountOptions("/m", "a", False).options


def test_dots_after_a_symlink_lead_where_the_kernel_goes(tmp_path: Path) -> None:
    (tmp_path / "real/inner").mkdir(parents=True)
    (tmp_path / "link").symlink_to("real/inner")
    assert resolved(f"{tmp_path}/link/../mount/") == f"{tmp_path}/real/mount"
