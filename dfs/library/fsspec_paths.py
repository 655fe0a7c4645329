"""Which paths the arguments of fsspec's calls name, and where each goes in a copy or a move.

It works on dfs and on the local file system, and changes nothing. The places are those of fsspec's
own rules, with these invariants:

- A name that exists is no pattern, whatever characters it has.
- A named path that is missing, or a directory of a tree that cannot be listed, is an error.
- No two sources get one target, and no source is overwritten before its turn.
"""

import errno
import glob
import os
import posixpath
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from fsspec.implementations.local import trailing_sep
from fsspec.spec import AbstractFileSystem
from fsspec.utils import other_paths, stringify_path


class Pair(NamedTuple):
    source: str
    target: str


def error_at(code: int, path: str, text: str = "") -> OSError:
    return OSError(code, text or os.strerror(code), path)


def ancestors(path: str) -> Iterator[str]:
    """Yield the directories above a path, the nearest first."""
    while (parent := posixpath.dirname(path)) != path:
        yield parent
        path = parent


def as_text(paths: Any) -> str | list[str]:
    """Return one path or several as text."""
    if isinstance(paths, str | os.PathLike):
        return str(stringify_path(paths))
    return [stringify_path(one) for one in paths]


def with_literal_directories(fs: AbstractFileSystem, pattern: str) -> str:
    """Return a pattern in which the directories that exist match only themselves."""
    path: str = fs._strip_protocol(pattern)
    for directory in filter(glob.has_magic, ancestors(path)):
        if fs.lexists(directory):
            path = glob.escape(directory) + path[len(directory) :]
            break
    return f"{path}/" if trailing_sep(pattern) else path


@dataclass(frozen=True)
class Selection:
    """How a call chooses paths. Calls that remove or move never `follow_links` to directories."""

    fs: AbstractFileSystem
    recursive: bool = False
    maxdepth: int | None = None
    follow_links: bool = False
    assume_literal: bool = False
    missing_ok: bool = False

    def __post_init__(self) -> None:
        if self.maxdepth is not None and self.maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")

    def is_pattern(self, path: str) -> bool:
        path = self.fs._strip_protocol(path)
        return not self.assume_literal and glob.has_magic(path) and not self.fs.lexists(path)

    def is_directory(self, path: str) -> bool:
        return bool(self.fs.isdir(path)) and (self.follow_links or not self.fs.islink(path))

    def expand(self, paths: Any) -> list[str]:
        """Return the sorted paths that one argument names. Raises FileNotFoundError for none."""
        named = as_text(paths)
        found = list[str]()
        for one in [named] if isinstance(named, str) else named:
            if self.is_pattern(one):
                found += self._matches(one)
            elif self.recursive:
                found += self.tree(self.fs._strip_protocol(one), self.maxdepth)
            else:
                found.append(self.fs._strip_protocol(one))
        if not found:
            raise error_at(errno.ENOENT, str(named))
        return sorted(dict.fromkeys(found))

    def tree(self, top: str, depth: int | None) -> dict[str, bool]:
        """Return the top and, if recursive, what is below it; each with whether it is a folder."""
        found = {top: self.is_directory(top)}
        if not (found[top] or self.missing_ok or self.fs.lexists(top)):
            raise error_at(errno.ENOENT, top)
        pending = [(top, 0)] if found[top] and self.recursive else []
        while pending:
            directory, level = pending.pop()
            for entry in self.fs.ls(directory, detail=True) if level != depth else ():
                found[entry["name"]] = self._is_entered(entry)
                if found[entry["name"]]:
                    pending.append((entry["name"], level + 1))
        return found

    def _is_entered(self, entry: dict[str, Any]) -> bool:
        path = entry["name"]
        if not entry.get("islink"):
            return bool(entry["type"] == "directory")
        if not (self.follow_links and self.fs.isdir(path)):
            return False
        inode = self.fs.info(path)["ino"]
        if any(self.fs.info(above)["ino"] == inode for above in ancestors(path) if above):
            raise error_at(errno.ELOOP, path, "The link leads to a directory above it")
        return True

    def _matches(self, pattern: str) -> dict[str, bool]:
        matches = AbstractFileSystem.glob(
            self.fs,
            with_literal_directories(self.fs, pattern),
            maxdepth=self.maxdepth,
            detail=True,
            on_error="raise" if "**" in pattern else "omit",
        )
        found = dict[str, bool]()
        for path, entry in matches.items():
            if entry["type"] == "file":
                found[path] = False
            elif path not in found or self.maxdepth is not None:
                found |= self.tree(path, self.maxdepth and self.maxdepth - 1)
        return found

    def pairs(
        self, sources: Any, targets: Any, target_fs: AbstractFileSystem, *, only_tops: bool = False
    ) -> list[Pair]:
        """Return what goes where, each directory before its contents.

        `only_tops`: a directory that is named and goes as a whole stands for its contents.
        """
        pairs = list[Pair]()
        sources = as_text(sources)
        targets = as_text(targets)
        if isinstance(sources, str) and isinstance(targets, str) and self.is_pattern(sources):
            return self._pattern_pairs(sources, target_fs._strip_protocol(targets))
        for top in self._tops(sources, targets, target_fs):
            if only_tops:
                if not self.fs.lexists(top.source):
                    raise error_at(errno.ENOENT, top.source)
                pairs += [top] if self._is_whole(top.source) else self._below(top)
            elif self.recursive or isinstance(sources, str):
                pairs += self._below(top)
            else:
                pairs.append(top)
        return list(dict.fromkeys(pairs))

    def _is_whole(self, top: str) -> bool:
        if self.maxdepth is None:
            return True
        return self.tree(top, self.maxdepth) == self.tree(top, self.maxdepth + 1)

    def _tops(
        self, sources: str | list[str], targets: str | list[str], target_fs: AbstractFileSystem
    ) -> list[Pair]:
        if isinstance(targets, list):
            named = self.expand(sources) if isinstance(sources, str) else sources
            if len(named) != len(targets):
                raise ValueError(f"there are {len(named)} sources, but {len(targets)} targets")
            paths = map(self.fs._strip_protocol, named)
            return list(map(Pair, paths, map(target_fs._strip_protocol, targets)))
        target = target_fs._strip_protocol(targets)
        if isinstance(sources, list):
            tops = Selection(self.fs, maxdepth=self.maxdepth).expand(sources)
            return [_into(target, one) for one in tops]
        source = self.fs._strip_protocol(sources)
        means_contents = trailing_sep(sources) and self.is_directory(source)
        if not means_contents and (trailing_sep(targets) or target_fs.isdir(target)):
            return [_into(target, source)]
        return [Pair(source, target)]

    def _below(self, top: Pair) -> list[Pair]:
        paths = self._transferred(self.tree(top.source, self.maxdepth))
        if not paths and not self.recursive:  # fsspec's rules forbid an error here
            warnings.warn(f"{top.source} is left out: it needs recursive=True", stacklevel=5)
        rests = (path[len(top.source) :].lstrip("/") for path in paths)
        targets = (posixpath.join(top.target, rest) if rest else top.target for rest in rests)
        return list(map(Pair, paths, targets))

    def _pattern_pairs(self, pattern: str, target: str) -> list[Pair]:
        matches = self._matches(pattern)
        if not matches:
            raise error_at(errno.ENOENT, pattern)
        paths = self._transferred(matches)
        targets = other_paths(paths, target, exists=len(paths) == 1) if paths else []
        return list(map(Pair, paths, targets))

    def _transferred(self, found: dict[str, bool]) -> list[str]:
        takes_all = self.recursive and self.maxdepth is None
        return sorted(path for path, is_folder in found.items() if takes_all or not is_folder)


def _into(directory: str, source: str) -> Pair:
    return Pair(source, posixpath.join(directory, posixpath.basename(source)))


def must_have_own_targets(pairs: list[Pair], source_fs: AbstractFileSystem) -> None:
    """Raise EINVAL if one source would replace another at its target. Directories may merge."""
    sources = dict[str, str]()
    for source, target in pairs:
        first = sources.setdefault(posixpath.normpath(target), source)
        if first != source and not (source_fs.isdir(first) and source_fs.isdir(source)):
            raise error_at(errno.EINVAL, target, f"Both {first} and {source} would become")


def must_keep_sources(pairs: list[Pair], fs: AbstractFileSystem) -> None:
    """Raise EINVAL if a file would be overwritten before it is copied or moved."""
    written = set[str]()
    for source, target in pairs:
        if posixpath.normpath(source) in written and not fs.isdir(source):
            raise error_at(errno.EINVAL, source, "A source would be overwritten before its turn")
        written.add(posixpath.normpath(target))
