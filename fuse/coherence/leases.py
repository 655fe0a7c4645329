"""The lease of an open file, as a mount needs it. See `dfs.client.file.lease`."""

from typing import Protocol

from dfs.client.rows.file_users import FileUser
from dfs.layout import FILE_MAX_BYTES
from dfs.runtime import Buffer
from fuse.backend import BackendFile


class Permit(Protocol):
    """The right to expose a file's pages: a lease, or ownership if the file is stored into."""

    @property
    def is_held(self) -> bool: ...

    async def until_held(self) -> None: ...


class Lease(Permit, Protocol):
    @property
    def is_owned(self) -> bool: ...

    @property
    def is_paused(self) -> bool: ...

    @property
    def is_broken(self) -> bool: ...

    @property
    def overtaken(self) -> int: ...

    def save_aside(self, offset: int, data: Buffer) -> None: ...

    async def own(self) -> None: ...

    async def size(self) -> int: ...

    def ends_at(self, offset: int) -> bool: ...

    def lacks_xattr(self, name: bytes) -> bool: ...

    def set_user(self, user: FileUser | None) -> None: ...


class _Alone:
    """The permanent lease for a backend whose files no other client can change."""

    is_held = is_owned = True
    is_paused = is_broken = False
    overtaken = 0

    def save_aside(self, offset: int, data: Buffer) -> None:
        raise AssertionError("nobody can overtake this backend")

    async def until_held(self) -> None:
        return None

    async def own(self) -> None:
        return None

    async def size(self) -> int:
        return FILE_MAX_BYTES

    def ends_at(self, offset: int) -> bool:
        return False

    def lacks_xattr(self, name: bytes) -> bool:
        return False

    def set_user(self, user: FileUser | None) -> None:
        return None


def lease_of(file: BackendFile) -> Lease:
    return getattr(file, "lease", None) or _Alone()
