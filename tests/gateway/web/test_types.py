"""The types that the page's modules state in JSDoc."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.gateway.web.browser import NODE_MODULES

TSC = NODE_MODULES / ".bin/tsc"
OPTIONS = """--allowJs --checkJs --noEmit --strict --skipLibCheck --target es2023 --module es2022
    --lib es2023,dom,dom.iterable"""


@pytest.mark.skipif(not TSC.exists(), reason="TypeScript is not installed")
def test_typescript_is_content() -> None:
    modules = sorted((Path(__file__).parents[3] / "dfs/gateway/web/static").glob("*.js"))
    command = [str(TSC), *OPTIONS.split(), *map(str, modules)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
