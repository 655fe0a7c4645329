"""The lists in `tests/lists`: an entry on each line, and comments after `#`."""

import subprocess

from tests.house import ROOT


def entries(text):
    return {line.partition("#")[0].strip() for line in text.splitlines()} - {""}


def listed(path, root=ROOT):
    return entries((root / path).read_text())


def added_entries(path, root=ROOT):
    """The list's entries that any of its committed versions lacks."""

    def git(*arguments):
        return subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True).stdout

    present = listed(path, root)
    commits = git("log", "--format=%H", "--", path).split()
    versions = [entries(git("show", f"{commit}:{path}")) for commit in commits]
    return present - present.intersection(*versions)
