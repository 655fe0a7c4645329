"""fsspec's `mv`, as renames, so that each file and directory stays the same one.

All renames are planned and checked before the first. Nothing is removed, except for directories
that the renames have emptied. A rename replaces only a file that was there during the planning.
"""

import errno
import posixpath
from typing import Any

from dfs.library.blocking import FileSystem
from dfs.library.fsspec_paths import (
    Pair,
    Selection,
    ancestors,
    error_at,
    must_have_own_targets,
    must_keep_sources,
)
from dfs.library.records import Stat


def lstat_or_none(fs: FileSystem, path: str) -> Stat | None:
    try:
        return fs.stat(path, follow_symlinks=False)
    except FileNotFoundError, NotADirectoryError:
        return None


def make_like(fs: FileSystem, path: str, directory: Stat) -> None:
    """Copy a directory without its entries. A private one stays so."""
    is_private = not directory.mode & 0o077
    fs.mkdir(path, 0o700 if is_private else None, parents=True, exist_ok=True)


class Move:
    """One call of `mv`. Making it plans the renames, and `run` does them."""

    def __init__(self, fs: FileSystem, selection: Selection, sources: Any, targets: Any) -> None:
        self._fs = fs
        self._splits_directories = selection.maxdepth is not None
        self._renames = dict[Pair, bool]()  # whether each replaces a file
        self._merged = list[str]()  # directories whose entries move one by one, the deepest first
        pairs = selection.pairs(sources, targets, selection.fs, only_tops=True)
        chosen = frozenset(pairs)
        for pair in pairs:
            if not _goes_with_parent(pair, chosen):
                self._plan(pair)
        must_have_own_targets(list(self._renames), selection.fs)
        must_keep_sources(list(self._renames), selection.fs)

    def run(self) -> None:
        for (source, target), replaces in self._renames.items():
            self._make_parents(source, target)
            self._fs.rename(source, target, replace=replaces, may_copy=True)
        filled = {above for pair in self._renames for above in ancestors(pair.target)}
        for directory in self._merged:
            if directory not in filled:
                self._fs.rmdir(directory)

    def _make_parents(self, source: str, target: str) -> None:
        """A directory that is made for moved entries is as private as the one that they leave."""
        old, new = posixpath.dirname(source), posixpath.dirname(target)
        if self._fs.exists(new):
            return
        if self._splits_directories:
            self._make_parents(old, new)
            make_like(self._fs, new, self._fs.stat(old))
        else:
            self._fs.mkdir(new, parents=True, exist_ok=True)

    def _plan(self, pair: Pair) -> None:
        source, target = pair
        moved = self._fs.stat(source, follow_symlinks=False)
        if posixpath.normpath(source) == posixpath.normpath(target):
            return
        if posixpath.normpath(source) in ancestors(posixpath.normpath(target)):
            raise error_at(errno.EINVAL, source, "A directory cannot be moved into itself")
        present = lstat_or_none(self._fs, target)
        if present is not None and present.is_symlink and moved.is_directory:
            present = self._fs.stat(target)
        if present is None or present.inode == moved.inode:  # or another spelling of its name
            self._renames[pair] = present is not None
        elif moved.is_directory != present.is_directory:
            raise error_at(errno.ENOTDIR if moved.is_directory else errno.EISDIR, target)
        elif moved.is_directory:
            for entry in self._fs.scandir(source):
                self._plan(Pair(entry.path, posixpath.join(target, entry.name)))
            self._merged.append(source)
        elif moved.is_symlink and self._leads_to(source, present):
            raise error_at(errno.EINVAL, source, "A link cannot replace the file that it names")
        else:
            self._renames[pair] = True

    def _leads_to(self, link: str, file: Stat) -> bool:
        """A gateway follows no links, so the first one is followed here."""
        named = posixpath.join(posixpath.dirname(link), self._fs.readlink(link))
        return self._fs.exists(named) and self._fs.stat(named).inode == file.inode


def _goes_with_parent(pair: Pair, chosen: frozenset[Pair]) -> bool:
    old_parent, old_name = posixpath.split(pair.source)
    new_parent, new_name = posixpath.split(pair.target)
    return bool(old_name) and old_name == new_name and Pair(old_parent, new_parent) in chosen
