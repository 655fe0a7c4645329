"""Two clusters of `dfs local up`, each on a host of its own (`hosts.py`), with a slow link between.

Only `dfs mirror run` uses the link. Both mounts can be used from outside of the hosts.
"""

import json
import math
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from hosts import Hosts, address, network, require
from processes import processor_s

DFS = sys.executable, "-m", "dfs.cli.main"
PORT = 7010


class Site:
    """One cluster. `options` are those of its `dfs local up`."""

    def __init__(self, hosts: Hosts, work: Path, host: int, *options: str) -> None:
        self._hosts, self.host, self._options, self._key = hosts, host, options, work / "link.key"
        self.root, self.mount = work / f"site-{host}", work / f"mount-{host}"
        self.variables = os.environ | {"DFS_CONFIG": str(self.root / "client.toml")}

    def attempt(self, *command: object, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a program on the site's host."""
        words, environment = self._hosts.on(self.host, *command), self.variables | variables
        return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=3600)

    def run(self, *command: object, **variables: str) -> str:
        done = self.attempt(*command, **variables)
        if done.returncode:
            raise RuntimeError(f"{command[-4:]} has failed: {done.stdout}{done.stderr}")
        return done.stdout

    def dfs(self, *words: object, **variables: str) -> str:
        return self.run(*DFS, *words, **variables)

    def up(self, *options: str) -> str:
        """Start the cluster and its end of the link. Returns what `dfs local up` prints."""
        places = f"--root={self.root}", f"--mount={self.mount}"
        printed = self.dfs("local", "up", *places, *self._options, *options)
        if not self._hosts.listens(self.host, PORT):
            link = f"--peer={address(3 - self.host)}:{PORT}", f"--link-key={self._key}"
            self.start("link", *DFS, "mirror", "run", *link)
        return printed

    def start(self, name: str, *command: object) -> None:
        """Start a program that runs until the end."""
        self._hosts.start(f"{name}-{self.host}", self.host, *command, env=self.variables)

    def destroy(self) -> None:
        """Kill all processes of the host at once. Its mount fails every call until `unmount`."""
        for process in self._hosts.processes(self.host):
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
        self._hosts.stop(f"link-{self.host}")

    def unmount(self) -> None:
        subprocess.run(["umount", "--internal-only", "--lazy", "--quiet", self.mount])

    def status(self) -> Any:
        return json.loads(self.attempt(*DFS, "mirror", "status", "--json").stdout)

    def processor_s(self) -> float:
        """Of all processes that run on the host."""
        return sum(map(processor_s, self._hosts.processes(self.host)))

    def sent_bytes(self) -> int:
        """All that the host has sent on the link, with the headers of its packets."""
        lines = self.run("cat", "/proc/net/dev").splitlines()
        return next(int(line.split(":")[1].split()[8]) for line in lines if "eth0:" in line)


@contextmanager
def two_sites(
    work: Path, rtt_ms: float, mbit: float = math.inf, loss: float = 0, *options: str
) -> Iterator[tuple[Site, Site]]:
    """Both run, and neither follows yet. Raises Refused without the right to make hosts."""
    require()
    (work / "link.key").touch(0o600)
    with network(work, rtt_ms, mbit, loss) as hosts:
        sites = Site(hosts, work, 1, *options), Site(hosts, work, 2, *options)
        (work / "link.key").write_text(sites[0].dfs("mirror", "key"))
        try:
            for site in sites:
                site.up()
            yield sites
        finally:
            for site in sites:
                site.unmount()
