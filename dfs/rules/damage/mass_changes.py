"""Tells the changes of a program that destroys documents from ordinary work. Pure.

The number of changes says little: `git checkout`, builds and databases make thousands. So it counts
what has become of each document's contents (`formats`). A name alone counts only with a known
ending of ransomware. The leader and the sync client both judge by this module.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from dfs.rules.damage.formats import Sample, has_known_format, is_destroyed

SUSPICIOUS_FILES = 50  # of one person within `WINDOW_S`, that make a mass change
WINDOW_S = 2 * 3600
OVERHEAD_BYTES = 1024  # that encryption may add to a file, besides a hundredth of its size
CANDIDATES_MAX = 8  # that are compared for one removed file
LARGE_BYTES = 4096  # only a document of this size can shrink suspiciously

_TEXT_ENDINGS = (
    *(b".txt", b".md", b".rst", b".csv", b".tsv", b".json", b".xml", b".yaml", b".yml", b".htm"),
    *(b".html", b".css", b".tex", b".rtf", b".eml", b".svg", b".sql", b".ipynb", b".py", b".js"),
    *(b".c", b".h", b".cpp", b".cs", b".go", b".rs", b".java", b".php", b".rb", b".pl", b".pm"),
)
_SIGNED_ENDINGS = (  # these always begin with a signature
    *(
        b".docx",
        b".xlsx",
        b".xlsm",
        b".pptx",
        b".odt",
        b".ods",
        b".odp",
        b".odg",
        b".pdf",
        b".epub",
    ),
    *(b".psd", b".dwg", b".zip", b".jpg", b".jpeg", b".png", b".gif", b".webp", b".bmp", b".tif"),
    *(b".tiff", b".heic", b".cr2", b".nef", b".arw", b".dng", b".mp4", b".mov", b".mkv", b".avi"),
    *(b".wav", b".flac", b".ogg", b".m4a"),
)
_DOCUMENT_ENDINGS = *_TEXT_ENDINGS, *_SIGNED_ENDINGS, b".doc", b".xls", b".ppt", b".msg", b".mp3"
_GIT_LFS = b"version https://git-lfs"  # a pointer, which stands in for a large file
_RANSOM_ENDINGS = (
    *(b".locked", b".encrypted", b".encrypt", b".crypt", b".crypted", b".cryptolocker", b".locky"),
    *(b".zepto", b".aesir", b".osiris", b".cerber", b".cerber3", b".wncry", b".wnry", b".wcry"),
    *(b".lockbit", b".lockfile", b".ryk", b".ryuk", b".conti", b".akira", b".royal", b".basta"),
    *(b".blackbyte", b".rhysida", b".medusa", b".phobos", b".dharma", b".gdcb", b".krab", b".clop"),
    *(b".cl0p", b".avos", b".avos2", b".deadbolt", b".checkmate", b".makop", b".mallox", b".8base"),
    b".babyk",
)
_HEADERLESS = b".br"  # Brotli has no signature, so its files look encrypted


def is_document(name: bytes) -> bool:
    """Whether files of that name have a known format, or are text."""
    return name[1:].lower().endswith(_DOCUMENT_ENDINGS)


def is_ransom_name(old: bytes, new: bytes) -> bool:
    """Whether a file has got an ending that ransomware is known to give.

    An upload's temporary name that becomes such a name does not count.
    """
    is_known = new[1:].lower().endswith(_RANSOM_ENDINGS)
    return is_known and (new.startswith(old + b".") or is_document(old))


class Fate(NamedTuple):
    """The contents of the file `old` are gone, and the file `new` stands in their place."""

    old: bytes
    new: bytes
    old_bytes: int = 0  # the earlier size; 0 also if that is not known

    def by_names(self) -> bool | None:
        """Return whether that is damage, or None if the contents decide."""
        if is_ransom_name(self.old, self.new):
            return True
        return None if is_document(self.old) and not self.new.endswith(_HEADERLESS) else False

    def is_damage(self, sample: Sample) -> bool:
        """`sample` is of the new file."""
        if (verdict := self.by_names()) is not None:
            return verdict
        if not sample.size_bytes:
            return self.old_bytes > 0
        if self.new == self.old and self._has_shrunk_to_nothing(sample):
            return True
        if self.new != self.old and not self.new.startswith(self.old + b"."):
            return is_destroyed(sample, expects="anything")
        is_text = self.old.lower().endswith(_TEXT_ENDINGS)
        return is_destroyed(sample, expects="text" if is_text else "document")

    def _has_shrunk_to_nothing(self, sample: Sample) -> bool:
        """Whether only white space is left, or a note in place of a picture or an office file."""
        if self.old_bytes < LARGE_BYTES or sample.size_bytes * 4 > self.old_bytes:
            return False
        if not sample.head.strip():
            return True
        has_format = has_known_format(sample.head) or sample.head.startswith(_GIT_LFS)
        return self.old.lower().endswith(_SIGNED_ENDINGS) and not has_format


class Named(NamedTuple):
    """A file in a folder. A size of 0 may also be an unknown one."""

    folder: int
    name: bytes
    size_bytes: int


class Successors:
    """Finds, among new files, the one that stands in for a removed document."""

    def __init__(self, added: Iterable[Named]) -> None:
        self._by_stem = defaultdict[tuple[int, bytes], list[Named]](list)
        self._by_original = defaultdict[bytes, list[Named]](list)
        self._by_size = defaultdict[int, list[Named]](list)  # by folder
        self._taken = set[Named]()
        for file in sorted(added, key=lambda one: one.size_bytes):
            self._by_stem[file.folder, file.name.rpartition(b".")[0]].append(file)
            for original in _originals(file.name):
                self._by_stem[file.folder, original].append(file)
                self._by_original[original].append(file)
            if not is_document(file.name):
                self._by_size[file.folder].append(file)

    def take(self, removed: Named) -> Named | None:
        """Each new file stands in for one document at most."""
        for files in self._candidates(removed):
            free = [one for one in files if one not in self._taken and one[:2] != removed[:2]]
            if free:
                found = min(free, key=lambda one: abs(one.size_bytes - removed.size_bytes))
                self._taken.add(found)
                return found
        return None

    def _candidates(self, removed: Named) -> Iterator[list[Named]]:
        """Yield those like `a.docx.x`, like `a.x`, of its size, and `a.docx.x` in other folders."""
        folder, name, size_bytes = removed
        yield self._by_stem.get((folder, name), [])[-CANDIDATES_MAX:]
        yield self._by_stem.get((folder, name.rpartition(b".")[0]), [])[-CANDIDATES_MAX:]
        if size_bytes:
            files = self._by_size.get(folder, [])
            first = bisect_left(files, size_bytes, key=lambda one: one.size_bytes)
            while first < len(files) and files[first] in self._taken:
                del files[first]
            most_bytes = size_bytes + OVERHEAD_BYTES + size_bytes // 100
            yield [one for one in files[first : first + 1] if one.size_bytes <= most_bytes]
        yield self._by_original.get(name, [])[-CANDIDATES_MAX:]


def _originals(name: bytes) -> Iterator[bytes]:
    """Yield the names of documents to which this one adds an ending."""
    end = name.find(b".", 1)
    while end > 0 and (end := name.find(b".", end + 1)) > 0:
        if is_document(name[:end]):
            yield name[:end]
