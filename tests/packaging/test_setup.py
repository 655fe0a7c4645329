"""The build finds libraries where pkg-config says, and notices an extension that is missing."""

from __future__ import annotations

import re
import runpy
import sys
from types import SimpleNamespace

import pytest

from tests.house import ROOT


def run_setup(monkeypatch):
    """Only a build's own environment is sure to have setuptools."""
    tools = SimpleNamespace(
        Extension=lambda name, _, **how: SimpleNamespace(name=name, **how),
        setup=dict,
        build_py=object,
    )
    for name in ("setuptools", "setuptools.command.build_py"):
        monkeypatch.setitem(sys.modules, name, tools)
    return runpy.run_path(str(ROOT / "setup.py"))


def test_libfuse_may_be_in_another_prefix(tmp_path, monkeypatch):
    fields = "Name: fuse3", "Description: FUSE", "Version: 3.18", "Cflags: -I/opt/other/fuse3"
    (tmp_path / "fuse3.pc").write_text("\n".join(fields) + "\n")
    monkeypatch.setenv("PKG_CONFIG_PATH", str(tmp_path))
    assert run_setup(monkeypatch)["CALLS"].include_dirs == ["/opt/other/fuse3"]


@pytest.mark.parametrize("installer", ["packaging/debian/rules", "scripts/quickstart"])
def test_an_installer_imports_every_optional_extension(installer, monkeypatch):
    found, text = run_setup(monkeypatch), (ROOT / installer).read_text()
    imported = ", ".join(re.findall(r"import ([\w., ]+)", text)).split(", ")
    extensions = [*found["LANES"], *(one for one in found.values() if type(one) is SimpleNamespace)]
    assert {extension.name for extension in extensions} <= set(imported)
