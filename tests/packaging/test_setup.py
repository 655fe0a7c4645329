"""The build finds libraries where pkg-config says, and notices an extension that is missing."""

import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path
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


def test_a_missing_python_is_installed_and_named_by_its_minor_version(tmp_path):
    """This `uv` makes the directory and the link that the real one makes."""
    real, tools = Path(sys._base_executable).resolve(), tmp_path / "bin"
    tools.mkdir()
    for name in ("python3", "python3.15"):
        (tools / name).symlink_to(shutil.which("false"))
    (tools / "uv").write_text(f"""#!/bin/sh -e
        mkdir -p "$6/cpython-3.15.1-linux/bin" && cd "$6"
        cp {real} cpython-3.15.1-linux/bin/python3.15
        ln -s {real.parent.parent}/lib cpython-3.15.1-linux/lib
        ln -s cpython-3.15.1-linux cpython-3.15-linux""")
    (tools / "uv").chmod(0o755)
    script = '. "$0"; pythons=$1; as_root() { "$@"; }; setup_python && setup_python && find_python'
    command = ["bash", "-c", script, ROOT / "scripts/setup", tmp_path]
    variables = {"PATH": f"{tools}:/usr/bin:/bin"}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=True)
    assert done.stdout == f"{tmp_path}/cpython-3.15-linux/bin/python3.15\n"
    assert done.stderr.count("installing") == 1
