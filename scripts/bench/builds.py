"""Other commits of this repository, each exported and installed with an environment of its own.

They are kept in ~/.cache/dfs/bench, by commit, since the first installation takes a minute. One
that no run has used for a week is removed. An exported tree is complete: it appears by a rename.
Its environment is made by the commit's own `scripts/setup`, which does nothing when all is there.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from workloads.place import Refused, run

REPOSITORY = Path(__file__).resolve().parents[2]
UNUSED_S = 7 * 24 * 3600
SETUP = '. "$0/scripts/setup"; setup_system; setup_venv'


def commit_named(name: str, repository: Path = REPOSITORY) -> str:
    """The full hash of a commit, from any name that git knows for it. Raises Refused."""
    if not shutil.which("git"):
        raise Refused(f"dfs@{name} needs git, which is not installed")
    if not (repository / ".git").exists():
        raise Refused(f"dfs@{name} needs the history, and {repository} is no git repository")
    command = [*git(repository), "rev-parse", "--verify", "--quiet", "--end-of-options"]
    found = subprocess.run([*command, f"{name}^{{commit}}"], capture_output=True, text=True)
    if found.returncode:
        raise Refused(f"dfs@{name}: {repository} has no such commit")
    return found.stdout.strip()


def git(repository: Path) -> tuple[str, str]:
    """Git on this repository and on none around it."""
    return "git", f"--git-dir={repository / '.git'}"


def built(commit: str) -> Path:
    """The tree of a commit, ready to run with its .venv/bin/python. Raises Refused."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "dfs/bench"
    cache.mkdir(parents=True, exist_ok=True)
    tree = cache / commit
    with locked(cache):
        if not tree.exists():
            export(commit, tree)
        os.utime(tree)
        remove_unused(cache)
        install(tree)
    return tree


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Wait until no other run builds."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def export(commit: str, tree: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="new-", dir=tree.parent) as new:
        archive, unpacked = Path(new, "archive.tar"), Path(new, "tree")
        unpacked.mkdir()
        run(*git(REPOSITORY), "archive", f"--output={archive}", commit)
        run("tar", "-xf", archive, "-C", unpacked)
        unpacked.rename(tree)


def remove_unused(cache: Path) -> None:
    for entry in cache.iterdir():
        if time.time() - entry.stat().st_mtime > UNUSED_S:
            shutil.rmtree(entry)


def install(tree: Path) -> None:
    """With the interpreter that runs this: another one may be a fifth faster or slower."""
    environment = {**os.environ, "PYTHON": str(Path(sys.executable).resolve())}
    try:
        run("bash", "-euo", "pipefail", "-c", SETUP, tree, environment=environment)
    except subprocess.CalledProcessError:
        raise Refused(f"{tree} could not be installed, for the reason above") from None
    # Earlier releases use calls that some builds of Python lack, without adding them everywhere.
    calls = (REPOSITORY / "dfs/runtime/linux.py").read_text() + "\nadd_missing_calls()\n"
    for packages in tree.glob(".venv/lib/python*/site-packages"):
        (packages / "sitecustomize.py").write_text(calls)
