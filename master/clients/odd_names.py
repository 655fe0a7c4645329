"""Gives the older directories of encrypted folders the flag that keeps plain names out of them.

The leader does so once, after the upgrade to level 22 (`dfs.rules.namespace.ciphertext`). It
renames each to its own name, like any client, so leases are recalled. A new leader begins again.
"""

import errno
import logging
import stat
from collections.abc import AsyncIterator
from itertools import islice

from dfs.client import Client
from dfs.errors import Failure, ignoring
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from dfs.rules.namespace.encrypted_names import MARK
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import decode_entry, key_number, range_of
from dfs.rules.namespace.tables import DENTRIES, XATTRS
from master.leases.leases import Leases
from master.own_client import open_own_client
from master.shared import Shared
from master.state.commands import OddNamesFlagged
from master.state.files import odd_names
from master.state.mirror.records import is_mirror

log = logging.getLogger(__name__)

PAGE, PAUSE_S = 1000, 0.005
AGAIN_S, PATIENCE_S = 60.0, 10.0


class OddNames:
    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._shared, self._tables, self._leases = shared, shared.tables, leases

    async def run(self) -> None:
        """Return when nothing is left to do. A mirror waits for its promotion."""
        while odd_names.are_pending(self._tables):
            try:
                if not is_mirror(self._tables):
                    await self._flag_all()
                    await self._leases.propose(OddNamesFlagged())
            except Failure as failure:
                log.info("%s: flagging encrypted folders: %s", self._shared.env.name, failure)
            if odd_names.are_pending(self._tables):
                await self._shared.env.clock.sleep(AGAIN_S)

    async def _flag_all(self) -> None:
        tops = [key_number(at) async for at, _ in self._rows(XATTRS, b"", None) if at[8:] == MARK]
        if tops:
            async with open_own_client(self._shared, "upgrade", PATIENCE_S) as client:
                await self._flag_below(client, tops)
                await client.commit()

    async def _flag_below(self, client: Client, directories: list[int]) -> None:
        while directories:
            above = directories.pop()
            async for at, entry in self._rows(DENTRIES, *range_of(above)):
                inode = find_inode(self._tables, decode_entry(entry)[0])
                if inode is not None and stat.S_ISDIR(inode.mode):
                    directories.append(inode.number)
                    with ignoring(errno.ENOENT, errno.EROFS):
                        await client.perform(Rename(above, at[8:], above, at[8:], 0, ROOT))

    async def _rows(
        self, table: str, start: bytes, end: bytes | None
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        while page := list(islice(self._tables.scan(table, start, end), PAGE)):
            for row in page:
                yield row
            start = page[-1][0] + b"\0"
            await self._shared.env.clock.sleep(PAUSE_S)
