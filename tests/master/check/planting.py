"""A state with some of everything in it, and a hand that damages tables directly."""

import dataclasses
from collections.abc import Callable
from typing import Any

from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Refused
from dfs.messages.operations import MakeLink, MakeSymlink, SetXattr
from dfs.rules.namespace.records import Extent, Inode, key, key2
from master import tables as names
from master.check.state import check_state
from master.scanning.findings import Discard, Found, ResyncChunk
from master.state.commands import SetServer
from master.state.records import Chunk, Counters
from tests.master.state.machine_driver import Driver


class Planted(Driver):
    """Root: file (two names, attributes), link, orphan (no name), sub/deep/."""

    def __init__(self) -> None:
        super().__init__()
        self.sub = self.directory(b"sub")
        self.deep = self.directory(b"deep", self.sub)
        self.inode = self.file(b"file")
        self.perform(MakeLink(self.inode, self.sub, b"other", ROOT))
        self.done(SetXattr(self.inode, b"user.a", b"value", 0, ROOT))
        self.allocate(self.inode, 0, 3)
        link = self.perform(MakeSymlink(ROOT_INODE, b"link", b"target", ROOT))
        assert isinstance(link, Attributes)
        self.link = link.inode
        self.orphan = self.file(b"orphan")
        self.allocate(self.orphan, 0, 1)
        self.remove(b"orphan")
        self.command(SetServer(1, "one:1", "a"))

    # -- damaging

    def edit(self, number: int, change: Callable[[Inode], None]) -> None:
        inode = self.read(number)
        change(inode)
        self.tables.put(names.INODES, key(number), inode.encode())

    def read(self, number: int) -> Inode:
        stored = self.tables.get(names.INODES, key(number))
        assert stored is not None
        return Inode.decode(number, stored)

    def edit_fields(self, number: int, **changes: int) -> None:
        """Add to fields of an inode's record."""

        def change(inode: Inode) -> None:
            for field, by in changes.items():
                setattr(inode, field, getattr(inode, field) + by)

        self.edit(number, change)

    def count(self, **changes: int) -> None:
        """Add to the state's counters."""
        counters = self.counters()
        changed = {f: getattr(counters, f) + by for f, by in changes.items()}
        encoded = dataclasses.replace(counters, **changed).encode()
        self.tables.put(names.COUNTERS, b"counters", encoded)

    def counters(self) -> Counters:
        stored = self.tables.get(names.COUNTERS, b"counters")
        assert stored is not None
        return Counters.decode(stored)

    def chunk(self, index: int = 0) -> Chunk:
        extent = self.tables.get(names.EXTENTS, key2(self.inode, index))
        assert extent is not None
        stored = self.tables.get(names.CHUNKS, key(Extent.decode(extent).handle))
        assert stored is not None
        return Chunk.decode(stored)

    def put_chunk(self, index: int, **changes: Any) -> None:
        chunk = self.chunk(index)
        changed = dataclasses.replace(chunk, **changes)
        self.tables.put(names.CHUNKS, key(chunk.handle), changed.encode())

    # -- checking

    def findings(self, window: int = 1000) -> list[Found]:
        return [e for e in check_state(self.tables, window) if isinstance(e, Found)]

    def kinds(self) -> list[str]:
        return sorted(dict.fromkeys(str(f.kind) for f in self.findings()))

    def mend(self, rounds: int = 4) -> list[Found]:
        """As `dfs fsck --repair` does: check, mend, check again; what is left."""
        for _ in range(rounds):
            found = self.findings()
            mends = [f.remedy for f in found if f.remedy is not None]
            if not mends:
                return found
            for mend in mends:
                assert not isinstance(mend, ResyncChunk | Discard)
                answer = self.command(mend)
                # One may have seen to the other already, then the next round shows it.
                assert not isinstance(answer, Refused) or answer.code == 11, answer
        return self.findings()
