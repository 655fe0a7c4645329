"""The examples of the README and the quick start work, in order, in one shell with an empty home.

Two commands are not run as written, since they install packages. `scripts/quickstart` is replaced
by its last step, which starts the cluster. `scripts/test` is left out.
"""

import os
import pwd
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from tests.house import ROOT
from tests.local.driver import COMMAND_S
from tests.local.ports import base_port

pytestmark = pytest.mark.mount

PAGES = ("README.md", "docs/start/quickstart.md")
# A server that other tests keep from the processor for a second gets its copies only later.
UNTIL_REPAIRED = "until dfs status --check >/dev/null; do sleep 1; done"


def commands_of(page: str, port: int) -> Iterator[str]:
    """Yield a shell command for each line of the shell examples, and for each Python example."""
    for block in MarkdownIt().parse((ROOT / page).read_text()):
        if block.type != "fence":
            continue
        assert block.info in ("sh", "python"), f"{page} has an example that would not be run"
        if block.info == "python":
            yield f"python -c {shlex.quote(block.content)}"
            continue
        for line in block.content.splitlines():
            if line.startswith("scripts/quickstart "):
                yield f"dfs local up --mount ~/dfs --base-port {port}"
            elif line.startswith(("dfs status", "dfs fsck")):
                yield UNTIL_REPAIRED
                yield line
            elif not line.startswith("scripts/test "):
                yield line


def run_in_shell(commands: list[str], home: Path) -> str:
    """Return the output. Each command is checked, since `set -e` ignores a failure before `&&`."""
    script = "\n".join(f"{{ {command}\n}} || exit" for command in commands)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-x", "-c", script],
        cwd=ROOT,
        env={"HOME": str(home), "PATH": path, "AWS_EC2_METADATA_DISABLED": "true"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.timeout(2 * COMMAND_S)
def test_the_examples_do_what_the_pages_say(tmp_path: Path) -> None:
    port = base_port()
    commands = [command for page in PAGES for command in commands_of(page, port)]
    try:
        output = run_in_shell(commands, home=tmp_path)
        assert not (tmp_path / "dfs").is_mount()
    finally:
        run_in_shell(["dfs local down"], home=tmp_path)
    assert {"hello", "from the laptop", "from S3"} <= set(output.splitlines())
    assert "SAFE" in output
    assert re.search(r"class archive: .* \(4\+2\), \d+ % of three plain copies", output)
    account = pwd.getpwuid(os.getuid()).pw_name if os.getuid() else "admin"
    assert re.search(rf'"name": ?"{account}"', output)
    assert "'hello.txt'" in output
