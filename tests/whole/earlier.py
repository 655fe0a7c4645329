"""A local cluster that runs the code of an earlier release, or of this one.

The earlier release is a copy of its commit, from the history of this repository. It runs with the
interpreter and the libraries of this one.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dfs.local import processes
from dfs.local.layout import Member, Root
from dfs.runtime import linux
from tests.local.driver import Local
from tests.support import fork_server

REPOSITORY = Path(__file__).parents[2]
# The first releases need calls that some builds of Python lack. A read without the flag may wait.
_ADD_CALLS = """
add_missing_calls()
vars(os).setdefault("RWF_NOWAIT", 0)
"""
_built: dict[str, Path] = {}  # by commit


def source_of(commit: str, directory: Path) -> Path:
    """A copy of that commit: an earlier test's, or a new one in the directory.

    The test is skipped where there is no history.
    """
    if commit in _built and _built[commit].exists():
        return _built[commit]
    if not shutil.which("git") or not (REPOSITORY / ".git").exists():
        pytest.skip("needs git and the history of this repository")
    git = ("git", f"--git-dir={REPOSITORY / '.git'}")
    archive = subprocess.run([*git, "archive", commit], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"the history here has no {commit}")
    directory.mkdir()
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    build = [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"]
    subprocess.run(build, cwd=directory, capture_output=True, check=True)
    if not (directory / "dfs/runtime/linux.py").exists():
        (directory / "sitecustomize.py").write_text(Path(linux.__file__).read_text() + _ADD_CALLS)
    fork_server.install(source=directory, PYTHONPATH=str(directory))
    _built[commit] = directory
    return directory


class Cluster(Local):
    """The servers of a local cluster, replaced one by one."""

    def ok(self, verb: str, *arguments: object) -> str:
        """A new cluster of an earlier release reaches its level only a second after its start."""
        is_new = verb == "up" and not (self.root / "client.toml").exists()
        output = super().ok(verb, *arguments)
        if is_new and self.source:
            self.until(self._has_its_level)
        return output

    def _has_its_level(self) -> bool:
        """Asks with the cluster's own release, since it may be too old for this one's commands."""
        done = self.dfs("--config", self.root / "client.toml", "status", "--json")
        leader = json.loads(done.stdout)["leader"]
        return bool("level" not in leader or leader["level"] >= leader["release"]["level"])

    def replace(self, role: str, id: int, source: Path | None) -> None:
        """Stop that process in order, and start it with another release's code."""
        self.stop(role, id)
        self.source = source
        self.ok("up")

    def stop(self, role: str, id: int) -> None:
        process = processes.running(Root(str(self.root)), Member(role, id))
        os.kill(process.pid, signal.SIGTERM)
        self.until(lambda: not process.alive)

    def overview(self, *options: str) -> Any:
        """What `dfs status` of this release says."""
        source, self.source = self.source, None
        config = ("--config", self.root / "client.toml")
        done = self.dfs(*config, "status", "--json", *options)
        self.source = source
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def versions(self) -> dict[str, str | None]:
        """By node, as the leader sees them."""
        told = self.overview()
        masters = {f"master-{m['id']}": m["version"] for m in told["leader"]["masters"]}
        servers = {f"chunkserver-{s['id']}": s["version"] for s in told["chunkservers"]}
        return {**masters, **servers}
