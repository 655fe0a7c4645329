"""Stores what this server knows of its masters, in small files in each data directory.

    DIR/masters     "dfsmasters 1", then a line for each address: where the masters are, as the
                    leader last said
    DIR/lineage     "dfslineage 1 ", the number in decimal, a newline: which group of masters this
                    server belongs to; 0 without the file
    DIR/cluster     "dfscluster 1 ", the number in decimal, a newline: when the cluster began whose
                    data is here (ns since 1970); missing if the server has not joined a cluster
    DIR/shard       "dfsshard 1 ", the number in decimal, a newline: the shard whose data is here.
                    It is written before DIR/cluster. Shard 0 has no such file

The configuration has the masters' addresses at the time when it was written. All of them may have
been replaced since. If the list is lost, one valid master in the configuration is enough.

If a group of masters is founded anew (from a survivor or a dump), it has a higher lineage than the
group that it replaces. The old masters may return. They do not know the chunks made since, and
would have them deleted. So a server that has registered with the new group refuses the orders of
the old one. The highest lineage on any disk counts.

If all masters are started on empty disks, they begin a new cluster. It has the same name, and does
not know the chunks here either. So a server reports which cluster its data belongs to, and other
clusters refuse the server.
"""

import logging

from dfs.errors import Code, Failure
from dfs.runtime import Env
from dfs.runtime.disk_errors import is_shortage

log = logging.getLogger(__name__)

_ADDRESSES, _ADDRESSES_MAGIC = "masters", b"dfsmasters 1\n"
_LINEAGE, _LINEAGE_MAGIC = "lineage", b"dfslineage 1 "
_CLUSTER, _CLUSTER_MAGIC = "cluster", b"dfscluster 1 "
_SHARD, _SHARD_MAGIC = "shard", b"dfsshard 1 "


class RememberedMasters:
    """The files of one server. They are small and rarely used, and all functions block."""

    def __init__(self, env: Env, directories: tuple[str, ...]) -> None:
        self._env, self._directories = env, directories
        self._lineage: int | None = None  # None: not read yet

    def use(self, directories: tuple[str, ...]) -> None:
        """From now on the files are in these directories."""
        if directories != self._directories:
            self._directories, self._lineage = directories, None

    # -- where they are

    def addresses(self) -> tuple[str, ...]:
        """The stored addresses, from the first disk that has any."""
        return next(filter(None, map(self._stored_addresses, self._directories)), ())

    def _stored_addresses(self, directory: str) -> tuple[str, ...]:
        try:
            return tuple(self._read(directory, _ADDRESSES, _ADDRESSES_MAGIC).decode().splitlines())
        except (UnicodeDecodeError, Failure) as error:
            log.warning("%s: %s/masters cannot be read: %s", self._env.name, directory, error)
            return ()

    def remember_addresses(self, addresses: tuple[str, ...]) -> None:
        """Store the addresses on every disk that works."""
        self._write(_ADDRESSES, _ADDRESSES_MAGIC + "\n".join((*addresses, "")).encode())

    # -- which group they are

    def lineage(self) -> int:
        """The highest lineage that any disk has."""
        if self._lineage is None:
            self._lineage = max(map(self._stored_lineage, self._directories), default=0)
        return self._lineage

    def _stored_lineage(self, directory: str) -> int:
        return self._read_number(directory, _LINEAGE, _LINEAGE_MAGIC)

    def follow(self, lineage: int) -> None:
        """Accept the lineage of the leader with which this server has just registered.

        Raises Failure(CONFIG) if that group was replaced, or DISK if no disk can store the lineage.
        """
        if lineage < self.lineage():
            text = "this master belongs to a group that was replaced; its orders are refused"
            raise Failure(Code.CONFIG, text)
        if lineage == self.lineage() or not self._directories:
            return
        if not self._write(_LINEAGE, _LINEAGE_MAGIC + b"%d\n" % lineage):
            raise Failure(Code.DISK, "no disk can remember which group of masters is the right one")
        self._lineage = lineage
        log.warning("%s: a group of masters founded anew has taken over", self._env.name)

    # -- which cluster's data is here

    def born_ns(self) -> int:
        """When the cluster began whose data is here; 0 for none.

        Raises Failure(CONFIG) if the disks belong to several clusters.
        """
        found = dict.fromkeys(filter(None, map(self._stored_cluster, self._directories)))
        if len(found) > 1:
            text = f"the data directories {', '.join(self._directories)} are of different clusters"
            raise Failure(Code.CONFIG, text)
        return next(iter(found), 0)

    def belong(self, born_ns: int, shard: int = 0) -> None:
        """Note on all disks, new ones included, that this server belongs to that cluster."""
        if born_ns and any(self._stored_cluster(d) != born_ns for d in self._directories):
            if shard:
                self._write(_SHARD, _SHARD_MAGIC + b"%d\n" % shard)
            self._write(_CLUSTER, _CLUSTER_MAGIC + b"%d\n" % born_ns)

    def check_shard(self, shard: int) -> None:
        """Raise Failure(CONFIG) if a directory has the data of another shard.

        A server that no leader has taken yet belongs to none: its configuration can be corrected.
        """
        for directory in self._directories:
            stored = self._read_number(directory, _SHARD, _SHARD_MAGIC)
            if stored != shard and (stored or self._is_of_shard_0(directory)):
                text = (
                    f"data directory {directory} belongs to shard {stored}, and the configuration"
                )
                raise Failure(Code.CONFIG, f"{text} says shard {shard}: correct one of the two")

    def _is_of_shard_0(self, directory: str) -> bool:
        """A file that cannot be read does not count as missing. The leader checks the cluster."""
        has_joined = self._stored_cluster(directory) > 0
        try:
            return has_joined and not self._env.disk.exists(f"{directory}/{_SHARD}")
        except OSError:
            return False

    def _stored_cluster(self, directory: str) -> int:
        return self._read_number(directory, _CLUSTER, _CLUSTER_MAGIC)

    # -- files

    def _read_number(self, directory: str, name: str, magic: bytes) -> int:
        """The number in a file; 0 if there is none."""
        try:
            return int(self._read(directory, name, magic) or 0)
        except ValueError as error:
            log.error("%s: %s/%s cannot be read: %s", self._env.name, directory, name, error)
            return 0

    def _read(self, directory: str, name: str, magic: bytes) -> bytes:
        """The content of a file after its magic; b"" if there is no such file, or the disk fails.

        Raises Failure DISK after a shortage: the server must not take itself for a new one then.
        """
        path = f"{directory}/{name}"
        try:
            content = self._env.disk.read_file(path) if self._env.disk.exists(path) else b""
        except OSError as error:
            if is_shortage(error):
                raise Failure(Code.DISK, f"{path} cannot be read now: {error.strerror}") from None
            log.warning("%s: %s cannot be read: %s", self._env.name, path, error)
            return b""
        return content.removeprefix(magic) if content.startswith(magic) else b""

    def _write(self, name: str, content: bytes) -> bool:
        """Write a file to every directory. Returns whether any disk has taken it."""
        taken = False
        for directory in self._directories:
            try:
                self._env.disk.write_file(f"{directory}/{name}", content)
                taken = True
            except OSError as error:
                text = "%s: %s/%s cannot be written: %s"
                log.warning(text, self._env.name, directory, name, error)
        return taken
