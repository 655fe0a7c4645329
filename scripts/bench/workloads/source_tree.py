"""What programs do with a source tree: this repository, as it was last committed."""

import os
import tempfile
from pathlib import Path

from workloads.lines import LINES
from workloads.place import Place, Results, Sizes, run

REPOSITORY = Path(__file__).resolve().parents[3]
PLAIN_GIT = {**os.environ, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}


def source_tree(place: Place, sizes: Sizes) -> Results:
    """Each step finds the caches as the one before has left them, and its changes synced."""
    tree, copy, second = (place.here / name for name in ("tree", "copy", "second"))
    tree.mkdir()

    def took(what: str, *command: str | Path) -> dict[str, float]:
        return {what: place.timed(what, lambda: run(*command, environment=PLAIN_GIT))}

    with tempfile.NamedTemporaryFile(suffix=".tar") as archive:
        pack(Path(archive.name), sizes.folders)
        results = took("untar, s", "tar", "-xf", archive.name, "-C", tree)
    if not any(map(place.wants, LINES["source-tree"][1:])):
        return results
    results |= took("cp -a, s", "cp", "-a", tree, copy)
    results |= took("rsync with nothing to do, s", "rsync", "-a", f"{tree}/", copy)
    run("cp", "-a", tree, second)
    results |= took("rm -rf right after cp -a, s", "rm", "-rf", second)
    run("git", "-C", tree, "init", "-q", environment=PLAIN_GIT)
    results |= took("git add, s", "git", "-C", tree, "add", ".")
    results |= took("git status, s", "git", "-C", tree, "status")
    return results | took("rm -rf, s", "rm", "-rf", copy)


def pack(archive: Path, folders: tuple[str, ...]) -> None:
    run("git", "-C", REPOSITORY, "archive", f"--output={archive}", "HEAD", *folders)
