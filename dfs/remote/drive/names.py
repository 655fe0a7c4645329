"""Which names are synced, and what conflict copies are called. Pure.

A name that does not fit is skipped, never changed (D10). One that the file system takes for another
needs no rule here: nothing that the client does replaces a name.
"""

import os
import re
import unicodedata
from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime

from pathspec import GitIgnoreSpec

from dfs.remote.crypt.marks import why_unreadable
from dfs.remote.drive.ignore_file import rules_in
from dfs.remote.drive.nodes import IGNORED
from dfs.remote.drive.seams import OWN
from dfs.rules.namespace.program_names import Role, role_beside

IGNORE_FILE = b".dfsignore"
SHARED = b"Shared with me"  # in the top of a synced folder: the directory with accepted shares
SHARE_MARK = b"share.json"  # in the `OWN` of an accepted share
ENCRYPTED_MARK = b"encrypted"  # in the `OWN` of a folder that is synced with an encrypted one
FOREIGN = b"\0"  # begins a name of the cluster that does not decrypt
NAME_MAX_BYTES = 255
ENDING_MAX_BYTES = 16
# Lock files and unfinished downloads, and what desktops leave in folders.
_BY_DEFAULT = re.compile(
    rb"\..+\.sw[a-px]|.+~|\.~lock\..*#|~\$.*|\.#.*|lu\w+\.tmp|~.*\.tmp|\.goutputstream-.*"
    rb"|.*\.crdownload|\.DS_Store|Thumbs\.db|desktop\.ini",
    re.DOTALL,
)
# Programs give such names to unfinished files, but people also choose them.
_DOUBTFUL = re.compile(rb".*\.part|#.*#", re.DOTALL)
REST_NS = 86_400 * 10**9
RESTING = (
    "its name is that of an unfinished file, so it is synced after a day without changes; "
    "a rule in .dfsignore settles that"
)
LITTER = b".DS_Store", b"Thumbs.db", b"desktop.ini"  # they go with their folder
CONFLICT_MARK = b" (conflict, "
_CONFLICT = re.compile(rb" \(conflict, [^,/]*, \d{4}-\d\d-\d\d(?:, \d+)?\)")


class Rules:
    """`ignored` is the text of `IGNORE_FILE`, in git's syntax. Raises ValueError.

    `refusal` says why the local file system cannot have a name. With `folds_case` it takes
    capitals for small letters, and so do the rules.

    With `has_shares`, `SHARED` is reserved. In an accepted share, the rules of the `outer` folder
    apply after its own, under each of the `share_names` that it has had.
    """

    def __init__(
        self,
        ignored: bytes,
        excluded: Collection[bytes],
        refusal: Callable[[bytes], str],
        folds_case: bool = False,
        has_shares: bool = False,
        outer: Rules | None = None,
        share_names: Sequence[bytes] = (),
    ) -> None:
        self.excluded, self._refusal = excluded, refusal
        self.fingerprint = b"\0".join((ignored, *sorted(excluded)))
        self._folds_case = folds_case
        self.lines = rules_in(ignored)
        lines = [self.comparable(line.encode()) for line in self.lines]
        try:
            self._spec = GitIgnoreSpec.from_lines(lines) if lines else None
        except re.error as error:
            raise ValueError(error.msg) from None
        self.of_share_only = set(self.lines) - set(outer.lines) if outer else set[str]()
        self._has_shares = has_shares
        self._outer = outer
        self._prefixes = [b"%s/%s/" % (SHARED, name) for name in reversed(share_names)]
        if has_shares:
            self.fingerprint += b"\0/" + SHARED
        if outer is not None:
            self.lines += outer.lines
            self.fingerprint = b"\0/".join((self.fingerprint, outer.fingerprint, *share_names))

    def is_place_of_shares(self, path: bytes) -> bool:
        return self._has_shares and (
            path.lower() == SHARED.lower() if self._folds_case else path == SHARED
        )

    def comparable(self, path: bytes) -> str:
        """Return what is equal for the ways in which a user may write a path."""
        text = unicodedata.normalize("NFC", path.decode(errors="surrogateescape"))
        return text.lower() if self._folds_case else text

    def rule_for(self, path: bytes, *, is_folder: bool) -> str:
        """Return the line that decides about a path, or ""."""
        if self._spec is not None:
            index = self._spec.check_file(self.comparable(path) + "/" * is_folder).index
            if index is not None:
                return self.lines[index]
        if self._outer is not None:
            for prefix in self._prefixes:
                if rule := self._outer.rule_for(prefix + path, is_folder=is_folder):
                    return rule
        return ""

    def problem(self, path: bytes, *, is_folder: bool) -> str:
        """Return why a path, whose folder is synced, is not; else ""."""
        rule = self.rule_for(path, is_folder=is_folder)
        if rule.startswith("!") and not _is_reserved(path):
            return ""
        return IGNORED if rule or is_ignored_by_default(path, is_folder=is_folder) else ""

    def refusal(self, name: bytes) -> str:
        """Return why a name from the cluster cannot be used here, or ""."""
        if name.startswith(FOREIGN):
            return why_unreadable(name.removeprefix(FOREIGN))
        if name in (b"", b".", b"..") or b"/" in name or b"\0" in name:
            return "that is no name"
        return self._refusal(name)


def folded(name: bytes) -> str:
    """Return what is equal for names that some file system takes for one."""
    return unicodedata.normalize("NFD", name.decode(errors="surrogateescape")).casefold()


def _is_reserved(path: bytes) -> bool:
    return path.rpartition(b"/")[2].lower() == OWN or path.lower() == IGNORE_FILE


def is_ignored_by_default(path: bytes, *, is_folder: bool) -> bool:
    if _is_reserved(path):
        return True
    name = path.rpartition(b"/")[2]
    is_git_lock = name.endswith(b".lock") and b"/.git/" in b"/" + path
    return not is_folder and (is_git_lock or _BY_DEFAULT.fullmatch(name) is not None)


def is_doubtful(name: bytes) -> bool:
    """Whether a file of that name is synced only once it has rested."""
    return _DOUBTFUL.fullmatch(name) is not None


def has_rested(mtime_ns: int, now_ns: int) -> bool:
    return abs(now_ns - mtime_ns) >= REST_NS


def conflict_name(
    name: bytes,
    device: str,
    now_ns: int,
    number: int,
    *,
    is_folder: bool,
    most_bytes: int = NAME_MAX_BYTES,
) -> bytes:
    """Return `a (conflict, DEVICE, DATE).txt`, with the number from 2 on, shortened to fit."""
    stem, ending = os.path.splitext(name)
    if is_folder or len(ending) > ENDING_MAX_BYTES:
        stem, ending = name, b""
    day = datetime.fromtimestamp(now_ns // 10**9, UTC).astimezone().date()
    device = re.sub(r"[^\w .-]", "_", device)[:30]
    count = f", {number}" if number > 1 else ""
    ending = f" (conflict, {device}, {day}{count})".encode() + ending
    if len(stem + ending) > most_bytes:
        stem = stem[: most_bytes - len(ending)].decode(errors="ignore").encode()
    return stem + ending


def is_conflict_copy(name: bytes) -> bool:
    return _CONFLICT.search(name) is not None


def without_conflict_mark(name: bytes) -> bytes:
    return _CONFLICT.sub(b"", name, count=1)


def is_conflict_copy_of(name: bytes, original: bytes) -> bool:
    """The original may be a conflict copy itself."""
    return any(
        name[: one.start()] + name[one.end() :] == original for one in _CONFLICT.finditer(name)
    )


def is_scratch_name_of(name: bytes, original: bytes) -> bool:
    """Whether the old or the new version of a file has such a name while the file is saved."""
    if name == original:
        return False
    is_temporary = role_beside(name, original) in (Role.TEMPORARY, Role.RANDOM)
    return is_temporary or is_conflict_copy_of(name, original)
