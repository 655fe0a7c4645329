"""A master's directory of dumps: what is in it, and what is deleted when. All calls block.

Files of changes go with their dump. For space the oldest dumps go first, and a dump is as young as
its last file of changes.

Btrfs and ZFS show freed space only after their next transaction. Until then it counts as free here,
or more dumps would be deleted for the same lack.
"""

import logging
from collections.abc import Container
from contextlib import suppress

from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.runtime import Env
from master.backup import file_names, retention, space
from master.backup.file_names import oldest_first, time_of

log = logging.getLogger(__name__)

FREEING_S = 120.0  # four times the usual interval of Btrfs's transactions


class Directory:
    """`making` is the name of the dump that is being made, whose changes stay; else ""."""

    def __init__(self, env: Env, config: Master) -> None:
        self._env, self._disk, self._limits = env, env.disk, config.limits
        self.path = f"{config.data_dir}/{space.DIRECTORY}"
        self.making = ""
        self._unseen_bytes = 0  # deleted, and not shown as free yet
        self._shown_bytes = 0  # as free, at the last look
        self._deleted_s = 0.0

    def dumps(self, kind: str = "") -> list[str]:
        """Return the names of the finished dumps, or of those of one kind."""
        prefix = f"{kind}-" if kind else ""
        return [one for one in space.names_in(self._disk, self.path) if one.startswith(prefix)]

    def changes(self) -> dict[str, list[file_names.Changes]]:
        return file_names.changes_by_dump(space.files_in(self._disk, self.path))

    def last_files(self, kind: str = "") -> dict[str, str]:
        """Return for each dump the name of its last file of changes, or else its own."""
        changes = self.changes()
        return {one: str(changes[one][-1]) if one in changes else one for one in self.dumps(kind)}

    def size_of(self, name: str) -> int:
        return space.size_of(self._disk, f"{self.path}/{name}")

    def free_bytes(self) -> int:
        before, self._shown_bytes = self._shown_bytes, self._disk.space(self.path).free_bytes
        is_awaited = self._env.clock.monotonic() < self._deleted_s + FREEING_S
        unseen_bytes = self._unseen_bytes - max(0, self._shown_bytes - before)
        self._unseen_bytes = max(0, unseen_bytes) if is_awaited else 0
        return self._shown_bytes + self._unseen_bytes

    # -- deleting

    def remove(self, dumps: Container[str] = ()) -> None:
        """Delete these dumps, and all changes whose dump is neither there nor being made."""
        files = space.files_in(self._disk, self.path)
        leaving = [name for name in files if name in dumps]
        # In this order, a dump that is finished meanwhile is never missed.
        staying = {"", self.making, *(name for name in self.dumps() if name not in dumps)}
        leaving += [name for name in files if file_names.dump_of(name) not in staying]
        if not leaving:
            return
        self.free_bytes()  # so that the next look can tell how much has been freed
        freed_bytes = 0
        for name in leaving:
            with suppress(OSError):  # an unreadable file has to go all the more
                freed_bytes += self.size_of(name)
            with suppress(FileNotFoundError):  # another thread was faster
                self._disk.unlink(f"{self.path}/{name}")
        self._disk.sync_directory(self.path)
        self._unseen_bytes += freed_bytes
        self._deleted_s = self._env.clock.monotonic()
        self.free_bytes()

    def surplus(self, kind: str, newest_ns: int) -> dict[str, int]:
        """Return the regular dumps that need not stay, each with the time of its last file."""
        last_ns = {dump: time_of(last) for dump, last in self.last_files(kind).items()}
        by_age = oldest_first(last_ns, newest_ns)
        continued_s = [(last_ns[one] - time_of(one)) / 1e9 for one in by_age]
        count = retention.count_kept(self._limits, continued_s)
        return {one: last_ns[one] for one in by_age[:-count]}

    def free_space(self, needed: int, *, keep_newest: bool = True) -> None:
        """Delete the oldest dumps until that much is free, as far as there are any.

        If the newest may go, too, and all together are too small, this only raises Failure.
        """
        leaving, free = list[str](), self.free_bytes()
        if free >= needed:
            return
        dumps = {last: dump for dump, last in self.last_files().items() if time_of(dump)}
        by_age = [dumps[last] for last in oldest_first(dumps, self._env.clock.wall_ns())]
        sizes = space.sizes_in(self._disk, self.path)
        for name in by_age[:-1] if keep_newest else by_age:
            if free < needed:
                leaving.append(name)
                free += sizes.get(name, 0)
        if free < needed and not keep_newest:
            raise self.no_space(needed - free)
        if leaving:
            text = "%s: the oldest %d dumps are deleted, since the disk is nearly full"
            log.warning(text, self._env.name, len(leaving))
            self.remove(leaving)

    def no_space(self, lacking: int) -> Failure:
        text = f"{self.path} has {self.free_bytes()} bytes free, a dump needs {lacking}"
        return Failure(Code.DISK, f"{text} more with its reserve: free some space there")
