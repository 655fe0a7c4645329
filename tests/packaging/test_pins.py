"""packaging/constraints.txt fits pyproject.toml, and scripts/test runs with its versions."""

import os
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.packages import PINS, ROOT, pins


def test_every_dependency_is_pinned_to_a_version_that_is_allowed() -> None:
    project, pinned = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"], pins()
    for wanted in map(Requirement, project["dependencies"]):
        pin = pinned.get(canonicalize_name(wanted.name))
        assert pin in wanted.specifier if pin else False, f"run scripts/pin {wanted.name}"


def test_the_tests_run_with_the_pinned_versions() -> None:
    if Path(os.environ.get("DFS_PINS", "")).resolve() != PINS.resolve():
        pytest.skip("only scripts/test installs them")
    pinned = pins()
    assert {name: version(name) for name in pinned} == pinned
