"""dfs on modelled machines, and what it says about itself.

The settings are the defaults, except that the mount does not read replicas from their files: on
real machines it could not.
"""

import json
import os
import secrets
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

from tests.hardware.machines import CLIENT, Machines

PORT = 7000
COMMAND_TIMEOUT_S = 120


class Cluster(Machines):
    command = (sys.executable, "-m", "dfs.cli.main")
    process_options: Mapping[str, Any] = {}

    def up(self, settings: Mapping[str, Mapping[str, object]] | None = None) -> None:
        """Start all servers, and mount.

        `settings` has further keys for a host, or for "masters", "chunkservers" or "all":
        `{"masters": {"limits.repair_grace_s": 5}, "c1": {"zone": "a"}}`.
        """
        key = self.base / "key"
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))
        for host in self.disks:
            self._configure(host, settings or {})
        for host in (*self.masters, *self.chunkservers):
            self.start(host)
        self.links.hosts.wait_for("all chunkservers", self._are_all_in_service)
        self.start(CLIENT)

    def _configure(self, host: str, settings: Mapping[str, Mapping[str, object]]) -> None:
        keys: dict[str, object] = {"cluster": "hardware", "key_file": "key"}
        data = [str(directory / "dfs") for directory in self.directories[host]]
        masters = {master[1:]: self.endpoint(master) for master in self.masters}
        if host != CLIENT:
            keys |= {"id": int(host[1:]), "listen": self.endpoint(host)}
        if host in self.masters:
            keys |= {f"masters.{id}": endpoint for id, endpoint in masters.items()}
            keys["data_dir"] = data[0]
        else:
            keys["masters"] = list(masters.values())
            keys |= {"limits.local_replicas": 0} if host == CLIENT else {"data_dirs": data}
        for scope in ("all", f"{self._role(host)}s", host):
            keys |= settings.get(scope, {})
        lines = (f"{key} = {json.dumps(value)}\n" for key, value in keys.items())
        (self.base / f"{host}.toml").write_text("".join(lines))

    def _role(self, host: str) -> str:
        return CLIENT if host == CLIENT else "master" if host in self.masters else "chunkserver"

    def _are_all_in_service(self) -> bool:
        return self.dfs("node", "list", check=False).count("in service") == len(self.chunkservers)

    def endpoint(self, host: str) -> str:
        return f"{self.links.address(host)}:{PORT}"

    def start(self, host: str) -> None:
        """Start the host's process. Waits only for a mount."""
        verb = (
            ("mount", "--foreground", self.mount) if host == CLIENT else (self._role(host), "run")
        )
        config = f"--config={self.base}/{host}.toml"
        self.launch(host, *self.command, *verb, config, **self.process_options)
        if host == CLIENT:
            self.links.hosts.wait_for("the mount", lambda: os.path.ismount(self.mount))

    def dfs(self, *arguments: object, host: str = CLIENT, check: bool = True) -> str:
        """Run a command, and return its output."""
        words = self.on(host, *self.command, f"--config={self.base}/{CLIENT}.toml", *arguments)
        done = subprocess.run(
            words, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, **self.process_options
        )
        assert not (check and done.returncode), f"dfs {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def status(self) -> dict[str, Any]:
        return json.loads(self.dfs("status", "--json", check=False))

    def findings(self) -> list[tuple[str, str]]:
        """The code and text of each problem and note."""
        status = self.status()
        return [(found["code"], found["text"]) for found in status["problems"] + status["notes"]]

    def is_safe(self) -> bool:
        return self.status()["state"] == "safe"

    def leader(self) -> str | None:
        view = self.status()["leader"]
        return f"m{view['master']}" if view else None

    def holders(self, *paths: str) -> list[list[str]]:
        """The hosts of each chunk of these files, whose paths are those in the cluster."""
        files = json.loads(self.dfs("info", "--json", *paths, check=False))
        chunks = [chunk for file in files for chunk in file["chunks"]]
        return [[f"c{replica['server']}" for replica in chunk["replicas"]] for chunk in chunks]
