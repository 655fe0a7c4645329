"""The types of `sources.c` and `module.c`. Arrays are bytes, in this machine's byte order."""

from dfs.runtime.real.lane import Link

class Sources:
    def publish_file(
        self,
        handle: int,
        version: int,
        descriptor: int,
        data_offset: int,
        length_bytes: int,
        checksums: bytes,
        /,
    ) -> None: ...
    def publish_pack(
        self,
        pack: int,
        valid_until: float,
        piece_bytes: int,
        handles: bytes,
        numbers: bytes,
        offsets: bytes,
        checksums: bytes,
        key: bytes,
        /,
    ) -> None: ...
    def publish_recipe(
        self,
        handle: int,
        at: tuple[int, int],
        length_bytes: int,
        blocks: bytes,
        checksums: bytes,
        parts: bytes,
        /,
    ) -> None: ...
    def revoke(self, kind: int, number: int, /) -> None: ...
    def take_used(self) -> bytes: ...

class Thread:
    def __init__(self, sources: Sources, link: Link, /) -> None: ...
    def start(self) -> None: ...
    def close(self) -> None: ...
    def activity(self) -> int: ...
    def admit(self, until: float, *, needs_permits: bool) -> None: ...
    def permit(self, handle: int, version: int, recipe: tuple[int, int] | None, /) -> None: ...
    def drop_permits(self) -> None: ...
    def take_counts(self) -> tuple[int, int, int, int, float]: ...
    def lingers(self) -> bool: ...
