"""The files for containers, as far as they can be tried without an engine."""

import re
import subprocess
from pathlib import Path

from dfs.config import Chunkserver, Client, Master, load, load_key

PACKAGING = Path(__file__).parents[2] / "packaging"
KINDS = {"master": Master, "chunkserver": Chunkserver, "client": Client}


def test_the_servers_of_the_compose_file_have_valid_configurations(tmp_path: Path) -> None:
    subprocess.run([str(PACKAGING / "configure"), str(tmp_path)], check=True)
    named = re.findall(r"/etc/dfs/([\w-]+\.toml)", (PACKAGING / "compose.yaml").read_text())
    assert {path.name for path in tmp_path.glob("*.toml")} == set(named)
    for name in named:
        load(KINDS[re.split(r"[-.]", name)[0]], str(tmp_path / name))


def test_the_key_is_made_once(tmp_path: Path) -> None:
    keys = set()
    for _ in range(2):
        subprocess.run([str(PACKAGING / "configure"), str(tmp_path)], check=True)
        keys.add(load_key(str(tmp_path / "key")))
    assert len(keys) == 1
    assert (tmp_path / "key").stat().st_mode & 0o077 == 0
