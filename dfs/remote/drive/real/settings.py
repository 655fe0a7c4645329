"""The files through which commands and the running client talk. All are JSON, replaced atomically.

    CONFIG/drive.json       `Machine`: logins, folders and limits; only its owner may read it
    FOLDER/.dfs/settings.json   `FolderSettings`
    FOLDER/.dfs/orders/NAME     an `Order`, which the client removes when it has taken it
    FOLDER/.dfs/status.json     the client's `Report`
    FOLDER/.dfs/followed.json   `Followed`: where excluded and ignored paths are now
    FOLDER/.dfs/moves.json      `_Moves`: what lies in a neighbour's folder, and is not synced there
    FOLDER/.dfs/share.json      `Accepted`, if the folder is an accepted share
    FOLDER/.dfs/encrypted       is empty, and keeps another synced folder from uploading this one
    FOLDER/.dfs/lock            is locked by the client that syncs the folder

CONFIG is `$XDG_CONFIG_HOME/dfs` if that variable is set, else the system's place for settings.
Both settings files have `"format": "dfs drive 1"`. That of a folder which may contain accepted
shares has "dfs drive 2", since an older client would upload them. That of an encrypted folder has
"dfs drive 3", since an older client would not encrypt.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import msgspec
from filelock import FileLock, Timeout
from msgspec import Struct, field

from dfs.errors import Code, Failure, quoted, unknown_format
from dfs.remote import windows
from dfs.remote.crypt.marks import SCHEME
from dfs.remote.drive.choices import Followed
from dfs.remote.drive.names import ENCRYPTED_MARK, IGNORE_FILE, SHARE_MARK, SHARED, Rules
from dfs.remote.drive.seams import OWN
from dfs.remote.drive.status import Status
from dfs.remote.rest.connections import config_directory

if TYPE_CHECKING:
    from dfs.remote.crypt.keyring import Unlocked


FORMAT, WITH_SHARES, ENCRYPTED = "dfs drive 1", "dfs drive 2", "dfs drive 3"
FORMATS = FORMAT, WITH_SHARES, ENCRYPTED
SHARE_NAMES_MAX = 20
REPLACE_ATTEMPTS, REPLACE_PAUSE_S = 50, 0.02


class Machine(Struct):
    """`tokens` are by URL, and `url` is that of the last login. Limits are in bytes a second."""

    format: str = FORMAT
    device: str = field(default_factory=lambda: socket.gethostname().partition(".")[0])
    url: str = ""
    tokens: dict[str, str] = {}
    folders: list[bytes] = []
    up: int = 0
    down: int = 0

    def token_for(self, url: str) -> str:
        """Raises Failure CONFIG."""
        if url not in self.tokens:
            raise Failure(Code.CONFIG, f"you are not logged in: `dfs drive login {url or 'URL'}`")
        return self.tokens[url]


class FolderSettings(Struct):
    """`top` is the id of the cluster's folder. Its `path` has no leading slash if it is a share.

    `encrypted` is the NAME of `crypt://NAME`, and `fingerprint` that of its key.
    """

    url: str
    top: int
    path: bytes
    format: str = FORMAT
    excluded: list[bytes] = []
    is_paused: bool = False
    added_at: bytes = b""  # where the folder was then
    encrypted: str = ""
    fingerprint: str = ""

    def encrypt_with(self, folder: Unlocked) -> None:
        self.format, self.encrypted = ENCRYPTED, folder.name
        self.fingerprint = folder.key().fingerprint

    @property
    def has_shares(self) -> bool:
        return self.format == WITH_SHARES

    @property
    def source(self) -> str:
        """The cluster's folder, for people."""
        if self.encrypted:
            return SCHEME + self.encrypted
        return quoted(self.path if self.path.startswith(b"/") else b"the share " + self.path)


class Accepted(Struct):
    """Marks a share's folder. A copy of it has a `.dfs` with another `inode`.

    `names` are those that the folder has had here, the present one last.
    """

    id: str
    top: int
    inode: int
    names: list[bytes]


class Order(Struct):
    """The user has confirmed so many removals and `changes`, on each side, or that `top`."""

    kind: Literal["check", "confirm", "undo"]
    numbers: list[int] = []
    top: int = 0
    changes: list[int] = []


class Report(Struct):
    """`orders` are the names of the last ones that had been taken when the status was made."""

    status: Status
    orders: list[str] = []


def machine_path() -> Path:
    return config_directory() / "drive.json"


def read_machine() -> Machine:
    """Raises Failure CONFIG."""
    try:
        return _read_settings(machine_path(), Machine)
    except FileNotFoundError:
        return Machine()


def synced_folders() -> list[Own]:
    """Return the machine's folders, each followed by its shares. Raises Failure CONFIG."""
    return [one for own in map(Own, read_machine().folders) for one in (own, *own.shares())]


@contextmanager
def changing_machine() -> Iterator[Machine]:
    """A context with the settings, which are written at its end."""
    path = machine_path()
    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    with FileLock(path.with_suffix(".lock")):
        yield (machine := read_machine())
        _write(path, msgspec.json.format(msgspec.json.encode(machine)), sync=True)


_Move = tuple[int, int, bytes, bytes]  # inode, birth time, folder from the outer one, path in it


class _Moves(msgspec.Struct, tag_field="format", tag="dfs moves 1"):
    moves: list[_Move]


class Own:
    """The client's directory in one folder."""

    def __init__(self, folder: str | bytes) -> None:
        self.folder = os.fsdecode(folder)
        self.path = Path(self.folder, os.fsdecode(OWN))
        self.database, self._orders = self.path / "state.db", self.path / "orders"
        self.settings_path, self._status = self.path / "settings.json", self.path / "status.json"
        self.followed_path = self.path / "followed.json"
        self.ignore_path = Path(self.folder, os.fsdecode(IGNORE_FILE))
        self.shares_path = Path(self.folder, os.fsdecode(SHARED))
        self.mark_path = self.path / os.fsdecode(SHARE_MARK)
        self.encrypted_path = self.path / os.fsdecode(ENCRYPTED_MARK)

    def read(self) -> FolderSettings:
        """Raises OSError, and Failure CONFIG."""
        return _read_settings(self.settings_path, FolderSettings)

    def read_if_possible(self) -> FolderSettings | None:
        with suppress(OSError, Failure):
            return self.read()
        return None

    def is_paused(self) -> bool:
        """A share pauses with its outer folder. Raises as `read`."""
        return any(one.read().is_paused for one in (self, self.outer()) if one)

    def write(self, settings: FolderSettings) -> None:
        if settings.encrypted:
            self.encrypted_path.touch()
        else:
            self.encrypted_path.unlink(missing_ok=True)
        _write(self.settings_path, msgspec.json.format(msgspec.json.encode(settings)), sync=True)

    def followed(self) -> Followed:
        try:
            return msgspec.json.decode(self.followed_path.read_bytes(), type=Followed)
        except OSError, msgspec.DecodeError:
            return Followed()

    def keep_followed(self, followed: Followed) -> None:
        _write(self.followed_path, msgspec.json.encode(followed), sync=True)

    def rules(self, excluded: list[bytes], refusal: Callable[[bytes], str]) -> Rules:
        """Raises OSError, and Failure CONFIG."""
        path, outer, accepted = self.ignore_path, self.outer(), self.accepted()
        has_shares = self.read().has_shares
        folds_case = os.path.lexists(self.path / self.settings_path.name.upper())
        try:
            ignored = path.read_bytes() if os.path.lexists(path) else b""
            return Rules(
                ignored,
                excluded,
                refusal,
                folds_case,
                has_shares=has_shares,
                outer=outer.rules([], refusal) if outer else None,
                share_names=accepted.names if accepted else (),
            )
        except (ValueError, OSError) as error:
            raise Failure(Code.CONFIG, f"{path} cannot be used: {error}") from None

    # -- accepted shares

    def accepted(self) -> Accepted | None:
        try:
            return msgspec.json.decode(self.mark_path.read_bytes(), type=Accepted)
        except OSError, msgspec.DecodeError:
            return None

    def keep_accepted(self, accepted: Accepted) -> None:
        _write(self.mark_path, msgspec.json.encode(accepted), sync=True)

    def pending_moves(self) -> list[_Move]:
        try:
            return msgspec.json.decode((self.path / "moves.json").read_bytes(), type=_Moves).moves
        except OSError, msgspec.DecodeError:
            return []

    def keep_pending_moves(self, moves: list[_Move]) -> None:
        _write(self.path / "moves.json", msgspec.json.encode(_Moves(moves)), sync=True)

    def remember_name(self) -> None:
        """The outer folder's rules may name a share as it was called earlier (D12)."""
        accepted, name = self.accepted(), os.fsencode(os.path.basename(self.folder))
        if accepted is not None and accepted.names[-1:] != [name]:
            earlier = [one for one in accepted.names if one != name]
            accepted.names = [*earlier[-SHARE_NAMES_MAX:], name]
            self.keep_accepted(accepted)

    def outer(self) -> Own | None:
        """Return the folder in which this one is an accepted share."""
        above = Path(self.folder).parent
        is_share = above.name == os.fsdecode(SHARED) and os.path.exists(self.mark_path)
        return Own(str(above.parent)) if is_share else None

    def is_accepted(self) -> bool:
        """Whether this is the very folder that was accepted, and no copy of it or link to it."""
        accepted = self.accepted()
        if accepted is None or os.path.islink(self.folder):
            return False
        with suppress(OSError):
            return self.settings_path.exists() and accepted.inode == self.path.lstat().st_ino
        return False

    def shares(self) -> list[Own]:
        return [one for one in self._in_shares_path() if one.is_accepted()]

    def strays(self) -> list[Own]:
        """Return what else lies among the shares."""
        return [one for one in self._in_shares_path() if not one.is_accepted()]

    def _in_shares_path(self) -> list[Own]:
        with suppress(OSError, Failure):
            paths = sorted(self.shares_path.iterdir())
            if self.read().has_shares and not self.shares_path.is_symlink():
                return [Own(str(path)) for path in paths]
        return []

    # -- the running client

    @contextmanager
    def locked(self, wait_s: float = 0.2) -> Iterator[None]:
        """A context in which nobody else syncs the folder. Raises Timeout."""
        self.settings_path.stat()  # the lock must not make the directory
        with FileLock(self.path / "lock", timeout=wait_s, thread_local=False):
            yield

    def is_running(self) -> bool:
        try:
            with self.locked(0):
                return False
        except Timeout:
            return True

    def give(self, order: Order) -> str:
        """Returns the order's name."""
        self._orders.mkdir(exist_ok=True)
        name = os.urandom(8).hex()
        _write(self._orders / name, msgspec.json.encode(order), sync=False)
        return name

    def take_orders(self) -> dict[str, Order]:
        found = {}
        with suppress(FileNotFoundError):
            for name in (name for name in os.listdir(self._orders) if "." not in name):
                with suppress(msgspec.DecodeError):
                    found[name] = msgspec.json.decode(
                        (self._orders / name).read_bytes(), type=Order
                    )
                (self._orders / name).unlink()
        return found

    def report(self, report: Report) -> None:
        """A full disk must not stop the client, or leave an old "synced"."""
        try:
            _write(self._status, msgspec.json.encode(report), sync=False)
        except OSError:
            with suppress(OSError):
                self._status.unlink()
                _write(self._status, msgspec.json.encode(report), sync=False)

    def last_report(self) -> Report | None:
        try:
            return msgspec.json.decode(self._status.read_bytes(), type=Report)
        except OSError, msgspec.DecodeError:
            return None


def _read_settings[T](path: Path, kind: type[T]) -> T:
    try:
        found = msgspec.json.decode(path.read_bytes())
        if isinstance(found, dict) and found.get("format", FORMAT) not in FORMATS:
            raise unknown_format(str(path), f"its format is {found['format']!r}")
        return msgspec.convert(found, kind)
    except msgspec.DecodeError as error:
        text = f"{path} is damaged ({error}): remove it, and set up `dfs drive` again"
        raise Failure(Code.CONFIG, text) from None


def _write(path: Path, data: bytes, *, sync: bool) -> None:
    new = path.with_name(f"{path.name}.{os.getpid()}")
    try:
        with open(new, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(data)
            file.flush()
            if sync:
                os.fsync(file.fileno())
        _replace(new, path)
    except OSError:
        new.unlink(missing_ok=True)
        raise


def _replace(new: Path, path: Path) -> None:
    """Windows refuses while another process reads the file."""
    for _ in range(REPLACE_ATTEMPTS if windows.is_windows() else 0):
        with suppress(PermissionError):
            os.replace(new, path)
            return
        time.sleep(REPLACE_PAUSE_S)
    os.replace(new, path)
