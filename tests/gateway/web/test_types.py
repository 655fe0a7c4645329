"""The types that the page's modules state in JSDoc."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.gateway.web.browser import NODE_MODULES
from tests.house import ROOT

TSC = NODE_MODULES / "typescript-7/bin/tsc"
EDITOR_PACKAGES = Path(sys.prefix) / "editor/node_modules"
OPTIONS = """--allowJs --checkJs --noEmit --strict --skipLibCheck --target es2023 --module es2022
    --lib es2023,dom,dom.iterable --moduleResolution bundler"""


@pytest.mark.skipif(not TSC.exists(), reason="TypeScript is not installed")
@pytest.mark.skipif(not EDITOR_PACKAGES.exists(), reason="CodeMirror is not installed")
def test_typescript_is_content(tmp_path: Path) -> None:
    """The bundle has no types, so its source takes its place."""
    shutil.copytree(ROOT / "dfs/gateway/web/static", tmp_path, dirs_exist_ok=True)
    shutil.copy(ROOT / "packaging/editor/codemirror.js", tmp_path)
    (tmp_path / "node_modules").symlink_to(EDITOR_PACKAGES)
    modules = sorted(tmp_path.glob("*.js"))
    command = [str(TSC), *OPTIONS.split(), *map(str, modules)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
