"""The manual's TypeScript client, generated from the OpenAPI document of a real gateway."""

import os
import re
import subprocess
from urllib.request import urlopen

import pytest

from dfs.cli import main
from tests.gateway.web.browser import NODE_MODULES
from tests.house import ROOT
from tests.library.conftest import get

PAGE = (ROOT / "docs/use/typescript.md").read_text()
INSTALL, GENERATOR, EXAMPLE, COMMANDS = re.findall(r"(?ms)^```\w+\n(.*?)^```$", PAGE)
NAME, TEXT = "Grüße #1.txt", "Hello from TypeScript"
# The compiler fails if one of these is accepted.
MISTAKES = """
export function mistakes() {
  // @ts-expect-error
  api.POST("/api/v1/files/{file_id}/share", { params, body: { permission: "own" } });
  // @ts-expect-error
  api.GET("/api/v1/posix/stat", { params: { query: {} } });
  // @ts-expect-error
  api.GET("/api/v1/find", { params: { query: { tag: "not a list" } } });
  // @ts-expect-error
  file.size.toUpperCase();
}
"""


def test_the_manual_names_the_versions_that_are_tested():
    assert set(INSTALL.split()) <= set((ROOT / "scripts/setup").read_text().split())


@pytest.mark.mount
@pytest.mark.timeout(300)
@pytest.mark.skipif(
    not (NODE_MODULES / "openapi-fetch").exists(), reason="openapi-fetch is not installed"
)
def test_a_generated_client_uploads_lists_shares_and_downloads(site, cluster_fs, here, tmp_path):
    others = [tmp_path / f"ü {number:03}" for number in range(101)]  # more than a page
    for path in others:
        path.touch()
    assert main.run(["put", *map(str, others), here, "--config", site.config]) == 0
    (tmp_path / "node_modules").symlink_to(NODE_MODULES)
    (tmp_path / "generate.mjs").write_text(GENERATOR)
    (tmp_path / "example.mts").write_text(EXAMPLE + MISTAKES)
    done = subprocess.run(
        ["sh", "-ec", COMMANDS.replace("/home/ann", here)],
        cwd=tmp_path,
        env=os.environ | site.variables | {"npm_config_offline": "true", "NO_COLOR": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    *listed, link, downloaded = done.stdout.splitlines()
    assert listed == [f"{NAME} {len(TEXT)}", *(f"{path.name} 0" for path in others)]
    with urlopen(f"{link}?download") as shared:
        assert shared.read() == get(cluster_fs, f"{here}/{NAME}") == TEXT.encode()
    assert downloaded == TEXT
