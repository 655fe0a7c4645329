"""The wheel and the source distribution have the pages that messages name."""

import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from tests.marks import always

ROOT = Path(__file__).parents[2]
PAGES = {str(path.relative_to(ROOT)) for path in (ROOT / "docs").rglob("*") if path.is_file()}
BUNDLE = "dfs/gateway/web/static/codemirror.js"
WHEEL = ("-m", "pip", "wheel", "--quiet", "--no-deps", ".", "--wheel-dir")
SDIST = "import sys, setuptools.build_meta as build; build.build_sdist(sys.argv[1])"


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The sources apart, since building writes beside them."""
    copy = tmp_path_factory.mktemp("source")
    listing = ["git", "ls-files", "-co", "--exclude-standard", "-z"]
    listed = subprocess.run(listing, cwd=ROOT, capture_output=True, check=False)
    if listed.returncode:
        pytest.skip("needs a git checkout")
    packed = subprocess.run(
        ["tar", "-c", "--null", "-T-"],
        cwd=ROOT,
        input=listed.stdout,
        stdout=subprocess.PIPE,
        check=True,
    ).stdout
    subprocess.run(["tar", "-x"], cwd=copy, input=packed, check=True)
    return copy


def built(source: Path, directory: Path, *command: str) -> Path:
    whole = [sys.executable, *command, str(directory)]
    subprocess.run(whole, cwd=source, stdout=subprocess.DEVNULL, check=True)
    return next(directory.iterdir())


@pytest.mark.parametrize("form", always(("from scratch", "without compiling"), "without compiling"))
def test_the_wheel_has_the_documentation_and_the_pages(
    source: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    if form == "without compiling":
        monkeypatch.setenv("CC", "false")  # the extensions are optional
        monkeypatch.setenv("PIP_COMPILE", "0")  # the bytecode of setuptools
        if (ROOT / BUNDLE).exists():
            shutil.copy(ROOT / BUNDLE, source / BUNDLE)
    with zipfile.ZipFile(built(source, tmp_path, *WHEEL)) as wheel:
        names = wheel.namelist()
    assert {
        n.partition("/share/doc/dfs/")[2] for n in names if "/share/doc/dfs/docs/" in n
    } == PAGES
    for folder in ("dfs/gateway/web/static", "dfs/gateway/web/pages/templates"):
        assert {f"{folder}/{path.name}" for path in (ROOT / folder).iterdir()} <= set(names)


def test_the_source_distribution_has_documentation_and_packaging(
    source: Path, tmp_path: Path
) -> None:
    with tarfile.open(built(source, tmp_path, "-c", SDIST)) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert names >= PAGES
    assert {"fuse/_calls.c", "packaging/build", "packaging/debian/control"} <= names
    assert {"dfs/net/rpc/lanes/lane.h", "fuse/lanes/answers.h"} <= names
    assert "packaging/editor/package-lock.json" in names


@pytest.mark.long(covered_by="test_the_wheel_has_the_documentation_and_the_pages")
def test_a_wheel_is_built_without_codemirror_if_npm_cannot_fetch_it(
    source: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = shutil.copytree(source, tmp_path / "source")
    shutil.rmtree(copy / "build", ignore_errors=True)
    (copy / BUNDLE).write_text("// of other versions")
    monkeypatch.setenv("CC", "false")  # the extensions are optional
    monkeypatch.setenv("PIP_COMPILE", "0")
    monkeypatch.setenv("npm_config_offline", "true")
    monkeypatch.setenv("npm_config_cache", str(tmp_path / "empty"))
    with zipfile.ZipFile(built(copy, tmp_path / "wheels", *WHEEL)) as wheel:
        assert BUNDLE not in wheel.namelist()
        assert "dfs/gateway/web/static/plain-field.js" in wheel.namelist()
