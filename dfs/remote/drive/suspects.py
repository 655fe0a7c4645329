"""Finds the new files that may be an ignored one, which was renamed and saved unobserved (D12).

It concerns files that a rule names by their whole path. If the inode of one has vanished during a
scan, the new files of that scan are suspected:

- those that resemble it, even if its name has another file by now;
- if no file does, as after a save of a compressed format: those with its name, and those with its
  extension in its folder. Only a full scan goes so far. With events, a rename is seen in time.
"""

from collections.abc import Iterator
from contextlib import suppress
from posixpath import basename, dirname, splitext

from msgspec.structs import replace

from dfs.remote.drive.choices import Choices, IgnoredFile
from dfs.remote.drive.seams import Directory, Folder, Name
from dfs.remote.drive.similarity import SIMILAR, Sample, head_of

Identity = tuple[int, int]  # inode and birth time


class Suspects:
    """Observes one scan. `watched` has the ignored files that were there before it."""

    def __init__(
        self, folder: Folder, choices: Choices, watched: list[tuple[IgnoredFile, Sample]]
    ) -> None:
        self._folder = folder
        self._choices = choices
        self._watched = {file.path: (replace(file), sample) for file, sample in watched}
        self._new: dict[bytes, Identity] = {}
        self._known: set[Identity] = set()

    def note_new(self, path: bytes, identity: Identity) -> None:
        if self._watched:
            self._new[path] = identity

    def note_known(self, identity: Identity) -> None:
        """This file had a name before the scan, so it is at most renamed."""
        if self._watched:
            self._known.add(identity)

    def found(self, *, is_full_scan: bool) -> Iterator[tuple[IgnoredFile, bytes, Identity]]:
        """Yield a vanished file, with the path and identity of each of its suspects."""
        new = [path for path, identity in self._new.items() if identity not in self._known]
        for file, sample in self._watched.values() if new else ():
            if self._exists(file.identity):
                continue
            paths = [path for path in new if self._resembles(path, sample)]
            if is_full_scan and not paths and not self._resembles(file.path, sample):
                paths = [path for path in new if _is_near(path, file.path)]
            for path in paths:
                yield file, path, self._new[path]

    def _exists(self, identity: Identity) -> bool:
        for directory, name in map(_name, self._choices.paths_of(identity)):
            with suppress(OSError):
                (found,) = self._folder.stats(directory, [name])
                if found is not None and (found.inode, found.birth) == identity:
                    return True
        return False

    def _resembles(self, path: bytes, sample: Sample) -> bool:
        return sample.share_in(head_of(self._folder, _name(path))) >= SIMILAR


def _name(path: bytes) -> Name:
    return Name(Directory(dirname(path)), basename(path))


def _is_near(path: bytes, former: bytes) -> bool:
    if dirname(path) == dirname(former):
        return splitext(path)[1] == splitext(former)[1]
    return basename(path) == basename(former)
