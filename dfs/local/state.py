"""The description of a local cluster that `dfs local` keeps: ROOT/cluster.json.

A JSON object, replaced atomically:

    {"magic": "dfs-local", "version": 1, "name": text, "base_port": int, "masters": int,
     "chunkservers": int, "mounts": {"1": directory, ...}, "metrics_port": int, "s3": bool,
     "web": bool, "shards": int}

Files of older releases lack `metrics_port`. Then it is 0, and the processes have no metrics.
`shards` is only there with more than one. Each further shard has such a file, too.

Mounts keep their numbers, so their logs and pid files keep their names. If this file is lost, no
data is lost, but `dfs local` does not know any more how the cluster was started.
"""

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from dfs.errors import Code, Failure
from dfs.local.layout import CHUNKSERVER, GATEWAY, MASTER, MOUNT, SEARCH, WEB, Member, Root

MAGIC, VERSION = "dfs-local", 1
MASTERS_MAX = 9  # one port each, below the chunkservers' ports
CHUNKSERVERS_MAX = 40
MOUNTS_MAX = 50  # mounts with metrics
HOST = "127.0.0.1"
_SERVERS_MAX = MASTERS_MAX + 1 + CHUNKSERVERS_MAX
PORTS = 2 * _SERVERS_MAX + MOUNTS_MAX + 1  # the ports of a cluster, from its base port on


@dataclass
class State:
    """The requested cluster.

    Ports: masters begin at `base_port`, and chunkservers at +10. The servers' metrics begin at
    `metrics_port`, in the same order, and those of mounts at +50. The S3 gateway has the last port.
    The web gateway has the one after the masters' metrics. Its own metrics take the port of the
    last mount's, and those of the search process the one before. That process listens on any port.
    """

    name: str
    base_port: int
    masters: int
    chunkservers: int
    mounts: dict[int, str] = field(default_factory=dict)
    metrics_port: int = 0  # 0: no metrics
    s3: bool = False  # whether there is an S3 gateway
    web: bool = False  # whether there is a web gateway
    shards: int = 1

    def members(self) -> list[Member]:
        """Return all servers, in the order in which they are started."""
        masters = [Member(MASTER, i) for i in range(1, self.masters + 1)]
        return masters + [Member(CHUNKSERVER, i) for i in range(1, self.chunkservers + 1)]

    def mount_members(self) -> list[Member]:
        return [Member(MOUNT, i) for i in sorted(self.mounts)]

    def address(self, member: Member) -> str:
        """Return the address of a server."""
        if member.role == SEARCH:
            return ""
        return f"{HOST}:{self.base_port + _offset(member)}"

    def metrics_address(self, member: Member) -> str:
        """Return the address of a process's metrics, or ""."""
        if member.role in (WEB, SEARCH):
            member = Member(MOUNT, MOUNTS_MAX - (member.role == SEARCH))
        elif member.role == MOUNT and member.id > MOUNTS_MAX - 2 * self.web:
            return ""
        return f"{HOST}:{self.metrics_port + _offset(member)}" if self.metrics_port else ""

    def ports(self) -> list[int]:
        """Return all ports of the servers and their metrics."""
        gateways = Member(GATEWAY, 1), Member(WEB, 1)
        addresses = [self.address(member) for member in (*self.members(), *gateways)]
        addresses += [self.metrics_address(member) for member in self.members()]
        addresses += [self.metrics_address(Member(role, 1)) for role in (WEB, SEARCH) if self.web]
        return [int(address.rpartition(":")[2]) for address in addresses if address]

    def guard_port(self) -> int:
        """The port that `up` holds while it runs, so that no other `up` takes these ports."""
        return self.base_port + MASTERS_MAX

    def take_ports(self, base_port: int) -> None:
        """Use the ports from `base_port` on."""
        self.base_port, self.metrics_port = base_port, base_port + _SERVERS_MAX

    def mount_at(self, directory: str) -> Member:
        """Return the mount at the directory. A new one is added."""
        for number, known in self.mounts.items():
            if known == directory:
                return Member(MOUNT, number)
        number = max(self.mounts, default=0) + 1
        self.mounts[number] = directory
        return Member(MOUNT, number)


def _offset(member: Member) -> int:
    """The position of a process's port."""
    if member.role == GATEWAY:
        return PORTS - 1
    if member.role == WEB:
        return _SERVERS_MAX + MASTERS_MAX
    before = {MASTER: 0, CHUNKSERVER: MASTERS_MAX + 1, MOUNT: _SERVERS_MAX}
    return before[member.role] + member.id - 1


def load(root: Root) -> State | None:
    """Read the state of the cluster in ROOT.

    None if there is no cluster. Raises Failure(CONFIG).
    """
    try:
        with open(root.state, encoding="utf-8") as file:
            return _parse(json.load(file))
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        text = f"{root.state} is damaged ({error}); `dfs local down --purge` starts anew"
        raise Failure(Code.CONFIG, text) from None


def must_load(root: Root) -> State:
    """Like `load`, but raises Failure(CONFIG) when there is no cluster."""
    found = load(root)
    if found is None:
        raise _no_cluster(root)
    return found


def _no_cluster(root: Root) -> Failure:
    return Failure(Code.CONFIG, f"no cluster in {root.path}: `dfs local up` makes one")


def _parse(value: dict[str, object]) -> State:
    if value["magic"] != MAGIC:
        raise ValueError("not a cluster's state")
    if value["version"] != VERSION:
        raise ValueError(f"version {value['version']}, known is {VERSION}")
    mounts = value["mounts"]
    if not isinstance(mounts, dict):
        raise TypeError("mounts")
    return State(
        name=str(value["name"]),
        base_port=int(str(value["base_port"])),
        masters=int(str(value["masters"])),
        chunkservers=int(str(value["chunkservers"])),
        mounts={int(number): str(directory) for number, directory in mounts.items()},
        metrics_port=int(str(value.get("metrics_port", 0))),
        s3=value.get("s3") is True,
        web=value.get("web") is True,
        shards=int(str(value.get("shards", 1))),
    )


def save(root: Root, state: State) -> None:
    """Write the state."""
    value = {
        "magic": MAGIC,
        "version": VERSION,
        "name": state.name,
        "base_port": state.base_port,
        "masters": state.masters,
        "chunkservers": state.chunkservers,
        "mounts": {str(number): directory for number, directory in state.mounts.items()},
        "metrics_port": state.metrics_port,
        "s3": state.s3,
        "web": state.web,
    }
    if state.shards > 1:
        value["shards"] = state.shards
    write_file(root.state, json.dumps(value, indent=2) + "\n")


def write_file(path: str, text: str, mode: int = 0o644) -> None:
    """Replace a file atomically. It never has other permissions than `mode`."""
    temporary = f"{path}.new"
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    with open(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    os.replace(temporary, path)


@contextmanager
def locked(root: Root) -> Iterator[None]:
    """Lock ROOT, so that no other `up` or `down` runs. Raises Failure."""
    try:
        descriptor = os.open(root.lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except FileNotFoundError:
        raise _no_cluster(root) from None
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        text = f"another `dfs local` is at work in {root.path}; wait for it to end"
        raise Failure(Code.OVERLOADED, text) from None
    try:
        yield
    finally:
        os.close(descriptor)
