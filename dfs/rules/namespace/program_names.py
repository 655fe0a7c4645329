"""The names that programs give to files of their own beside a document. Pure.

This is the only table of them. Each caller decides what a role means for it: the masters and WebDAV
pass identities on (`dfs.rules.namespace.saves`), the sync client follows renames, a mount hands
down a document's key, and a restore leaves journals in the trash.

The masters apply `Role.TEMPORARY` to their log. So a change of its names needs a level (C7).
"""

import enum
import re
from collections.abc import Iterable


class Role(enum.Enum):
    TEMPORARY = enum.auto()  # the old or the new version during a save, or a backup
    RANDOM = enum.auto()  # the same, by a name that people may also choose
    RECOVERY = enum.auto()  # an editor's unsaved changes, or its undo history


# A group is the name of the document. The first row that fits counts.
_FORMS = (
    (Role.TEMPORARY, rb"\.(.+)\.un~"),  # vim
    (Role.TEMPORARY, rb"(.*?)(?:\.~\d+)?~"),  # vim, Emacs, cp --backup
    (Role.TEMPORARY, rb"(.*)\.(?i:tmp|temp|bak|backup|orig|new|part|partial)"),
    (Role.TEMPORARY, rb"(.*)\.(?i:sb-[0-9a-f]{8}-\w+)"),  # macOS
    (Role.TEMPORARY, rb"(.*)___(?i:jb_old|jb_tmp)___"),  # JetBrains
    (Role.TEMPORARY, rb"~.*"),  # Microsoft Office
    (Role.TEMPORARY, rb"\.(?i:goutputstream)-\w+"),  # GNOME
    (Role.RANDOM, rb".*\.tmp[._-]?\w+|\.?tmp\w{6,8}"),  # mkstemp
    (Role.RANDOM, rb"sed[0-9A-Za-z]{6}"),
    (Role.RECOVERY, rb"\.(.+)\.(?:sw[a-px]|kate-swp)"),  # vim, nano, Kate
    (Role.RECOVERY, rb"#(.+)#"),  # Emacs
    (Role.RECOVERY, rb"(.+)\.save"),  # nano
)

# A program removes files with these endings when its work is done.
JOURNAL = b"-journal"
COMPANIONS = (b"-wal", b"-shm", JOURNAL)  # of a database
TRANSIENT = (*COMPANIONS, b".swp", b".pid")
LOCK = b".lock"


def _any_of(patterns: Iterable[bytes]) -> re.Pattern[bytes]:
    return re.compile(b"|".join(patterns), re.DOTALL)


_ROLES = {role: _any_of(form for own, form in _FORMS if own is role) for role in Role}
_TEMPORARY = _ROLES[Role.TEMPORARY]
_DERIVED = _any_of(form for _, form in _FORMS if re.compile(form).groups)
_SIX_MORE = re.compile(rb"\.\w{6}")


def role_of(name: bytes) -> Role | None:
    """Return None for an ordinary name."""
    for role, pattern in _ROLES.items():
        if pattern.fullmatch(name):
            return role
    return None


def is_temporary(name: bytes) -> bool:
    """Whether the role is `TEMPORARY`. The masters ask at each rename, and this is faster."""
    return _TEMPORARY.fullmatch(name) is not None


def is_derived(name: bytes, document: bytes) -> bool:
    """Whether it is a temporary name of rsync or Qt, which can be told only with the document's."""
    return name[:-7] in (document, b"." + document) and bool(_SIX_MORE.fullmatch(name[-7:]))


def role_beside(name: bytes, document: bytes) -> Role | None:
    """Like `role_of`, with the names that are derived from the document's."""
    return Role.TEMPORARY if is_derived(name, document) else role_of(name)


def document_of(name: bytes) -> bytes:
    """Return the name from which a program has derived this one, or b""."""
    derived = _DERIVED.fullmatch(name)
    document = b"".join(derived.groups(b"")) if derived else b""
    return document if document.strip(b".") else b""


def transient_ending(name: bytes) -> bytes:
    """Return what makes a name that of a journal or lock, or b""."""
    return next((ending for ending in (*TRANSIENT, LOCK) if name.endswith(ending)), b"")
