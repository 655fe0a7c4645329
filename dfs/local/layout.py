"""The files and directories in ROOT.

ROOT/lock                   locked while `up` or `down` runs
ROOT/cluster.json           the requested cluster: ports, counts, mounts (`state`)
ROOT/cluster.key            the cluster's key, mode 0600
ROOT/client.toml            for --config and DFS_CONFIG
ROOT/owner-is-set           empty; `up` leaves the owner of / alone (`owner`)
ROOT/s3-key.json            the first key of the S3 gateway, mode 0600
ROOT/web-login.json         the first login and token of the web gateway, mode 0600
ROOT/master-1.toml          configuration of one process; also chunkserver-1.toml
ROOT/master-1/              its data; also chunkserver-1/, and search-1/ with the index
ROOT/logs/master-1.log      its standard output and error; `.log.old` has what came before
ROOT/run/master-1.json      its pid and start time (`processes`)
ROOT/shard-1/               a further shard: the same layout, with ROOT's key
"""

import os
from dataclasses import dataclass

MASTER, CHUNKSERVER, MOUNT, GATEWAY, WEB = "master", "chunkserver", "mount", "s3", "web"
SEARCH = "search"


def default_root() -> str:
    """Return the default directory of `dfs local up`."""
    base = os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    return os.path.join(base, "dfs")


@dataclass(frozen=True)
class Member:
    """One process of the cluster: its role, and its number within the role, from 1."""

    role: str
    id: int

    @property
    def name(self) -> str:
        return f"{self.role}-{self.id}"


@dataclass(frozen=True)
class Root:
    """The paths under one root directory, which is absolute."""

    path: str
    shard: int = 0

    def of_shard(self, shard: int) -> Root:
        return Root(os.path.join(self.path, f"shard-{shard}"), shard) if shard else self

    @property
    def lock(self) -> str:
        return os.path.join(self.path, "lock")

    @property
    def state(self) -> str:
        return os.path.join(self.path, "cluster.json")

    @property
    def key(self) -> str:
        return os.path.join(os.path.dirname(self.path) if self.shard else self.path, "cluster.key")

    @property
    def client_config(self) -> str:
        return os.path.join(self.path, "client.toml")

    @property
    def s3_key(self) -> str:
        return os.path.join(self.path, "s3-key.json")

    @property
    def web_login(self) -> str:
        return os.path.join(self.path, "web-login.json")

    @property
    def logs(self) -> str:
        return os.path.join(self.path, "logs")

    @property
    def run(self) -> str:
        return os.path.join(self.path, "run")

    def name_of(self, member: Member) -> str:
        return f"shard-{self.shard}/{member.name}" if self.shard else member.name

    def config(self, member: Member) -> str:
        return os.path.join(self.path, f"{member.name}.toml")

    def data(self, member: Member) -> str:
        return os.path.join(self.path, member.name)

    def log(self, member: Member) -> str:
        return os.path.join(self.logs, f"{member.name}.log")

    def pid_file(self, member: Member) -> str:
        return os.path.join(self.run, f"{member.name}.json")
