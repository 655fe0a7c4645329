"""What is not Python passes its checks, too: C, shell scripts, JavaScript and the workflow.

Scripts and JavaScript that are older than these checks keep their form.
"""

import re
import shutil
import subprocess
import sysconfig

import pytest

from tests.gateway.web.browser import NODE_MODULES
from tests.house import PACKAGES, ROOT

BEFORE_THE_CHECKS = "3009a548"
BIOME = str(NODE_MODULES / ".bin/biome")
# The command, the kind of files, and a file that it must refuse.
LINTERS = {
    "shellcheck": (["shellcheck", "--exclude=SC1091"], ".sh", "#!/bin/sh\nrm $1\n"),
    "shfmt": (["shfmt", "--indent=4", "--diff"], ".sh", "#!/bin/sh\n  true\n"),
    "biome": ([BIOME, "ci", "--indent-style=space", "--line-width=120"], ".js", "debugger;\n"),
}
CLEAN = {".sh": "#!/bin/sh\ntrue\n", ".js": "export const answer = 1;\n"}


def complaints(program, *arguments, directory=ROOT):
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")
    done = subprocess.run([program, *arguments], cwd=directory, capture_output=True, text=True)
    return f"exit code {done.returncode}: {done.stdout}{done.stderr}" if done.returncode else ""


def new_files(kind):
    command = ["git", "diff", "--name-only", "--diff-filter=A", BEFORE_THE_CHECKS]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    if listed.returncode:
        pytest.skip("needs the history of this repository")
    for name in listed.stdout.splitlines():
        is_script = re.match(rb"#!.*\b(ba)?sh\n", (ROOT / name).read_bytes())
        if name.endswith(kind) or (kind == ".sh" and is_script):
            yield name


@pytest.mark.parametrize("linter", LINTERS)
def test_new_files_pass_a_linter_that_refuses_a_bad_one(linter, tmp_path):
    command, kind, bad = LINTERS[linter]
    for text in (CLEAN[kind], bad):
        (tmp_path / f"sample{kind}").write_text(text)
        found = complaints(*command, f"sample{kind}", directory=tmp_path)
        assert bool(found) == (text == bad), found
    if files := list(new_files(kind)):
        assert complaints(*command, *files) == ""


def test_c_compiles_without_warnings(tmp_path):
    sources = [path for package in PACKAGES for path in (ROOT / package).rglob("*.c")]
    includes = "-isystem", sysconfig.get_path("include"), "-isystem", "/usr/include/fuse3"
    flags = "-O2", "-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror", f"-I{ROOT}"
    assert complaints("cc", "-c", *flags, *includes, *sources, directory=tmp_path) == ""


def test_the_workflow_is_valid():
    assert complaints("actionlint") == ""
