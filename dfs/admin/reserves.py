"""What a cluster has in reserve: which failures it survives, and how much more fits. Pure."""

from dataclasses import dataclass

from dfs.admin.chunkservers import held_on, unit_of
from dfs.admin.formatting import counted
from dfs.messages.cluster import ClusterStatus
from dfs.runtime.pools import FileSystemSizes


@dataclass(frozen=True)
class Survival:
    """How many masters and chunkservers may fail at once, with all data staying readable.

    `unit` is "machine" if chunkservers name theirs. `all_on_one` is "disk" or "machine" if several
    chunkservers are known to share the only one, and otherwise "".
    """

    masters: int
    chunkservers: int
    unit: str
    all_on_one: str

    @property
    def is_redundant(self) -> bool:
        """Whether no single failure makes data unreadable."""
        return self.masters > 0 and self.chunkservers > 0 and not self.all_on_one

    @property
    def text(self) -> str:
        """What follows "the cluster survives"."""
        counts = {"master": self.masters, self.unit: self.chunkservers}
        spare = " and ".join(counted(count, noun) for noun, count in counts.items() if count)
        needed = [f"a {noun}" for noun, count in counts.items() if not count]
        if not spare:
            return f"no failure of {' or '.join(needed)}"
        if self.all_on_one:
            needed.append(f"the one {self.all_on_one} that all chunkservers share")
        exceptions = f", but not of {' or '.join(needed)}" if needed else ""
        return f"the failure of {spare}{exceptions}"


@dataclass(frozen=True)
class Space:
    """The live servers' disks, with each file system counted once. None: not known.

    `held_bytes` is what dfs has there, with all copies. `fits_bytes` of new files fit, as in `df`.
    """

    held_bytes: int | None
    fits_bytes: int | None
    free_bytes: int
    total_bytes: int


def survival(status: ClusterStatus) -> Survival | None:
    """Judge a leader's status. None if it is too new a leader to know."""
    if status.spare_machines is None or status.gathering:
        return None
    majority = len(status.masters) // 2 + 1
    masters = max(0, sum(master.reachable for master in status.masters) - majority)
    servers = status.spare_machines
    if status.packs is not None and status.packs.spare_pieces is not None:
        servers = min(servers, status.packs.spare_pieces)
    file_systems = {disk.file_system for server in status.servers for disk in server.disks}
    kernels = {name.partition(":")[0] for name in file_systems}
    all_on_one = ""
    if servers and len(kernels) == 1 and "" not in kernels:
        all_on_one = "disk" if len(file_systems) == 1 else "machine"
    return Survival(masters, servers, unit_of(status.servers), all_on_one)


def space(status: ClusterStatus) -> Space:
    disks = [disk for server in status.servers if server.alive for disk in server.disks]
    by_free = sorted(disks, key=lambda disk: disk.free_bytes)  # a failed one reports none
    distinct = {disk.file_system or at: disk for at, disk in enumerate(by_free)}.values()
    return Space(
        held_bytes=held_on(disks),
        fits_bytes=status.fits_bytes,
        free_bytes=sum(disk.free_bytes for disk in distinct),
        total_bytes=sum(map(FileSystemSizes(disks).total_bytes, distinct)),
    )
