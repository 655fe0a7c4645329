"""The build finds libraries where pkg-config says."""

from __future__ import annotations

import runpy
import sys
from types import SimpleNamespace

from tests.house import ROOT


def test_libfuse_may_be_in_another_prefix(tmp_path, monkeypatch):
    fields = "Name: fuse3", "Description: FUSE", "Version: 3.18", "Cflags: -I/opt/other/fuse3"
    (tmp_path / "fuse3.pc").write_text("\n".join(fields) + "\n")
    monkeypatch.setenv("PKG_CONFIG_PATH", str(tmp_path))
    # Only a build's own environment is sure to have setuptools.
    tools = SimpleNamespace(
        Extension=lambda *_, **how: SimpleNamespace(**how), setup=dict, build_py=object
    )
    for name in ("setuptools", "setuptools.command.build_py"):
        monkeypatch.setitem(sys.modules, name, tools)
    assert runpy.run_path(str(ROOT / "setup.py"))["CALLS"].include_dirs == ["/opt/other/fuse3"]
