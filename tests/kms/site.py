"""A cluster of real processes with an S3 gateway and Vault, driven as the manual says."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

from tests.kms.services import OPERATOR, SERVER, Vault, running_vault
from tests.whole.earlier import Cluster

KEEP_S = 15


class Site:
    """`printed` has the output of all commands."""

    def __init__(self, local: Cluster, vault: Vault) -> None:
        self.local, self.vault = local, vault
        self.tokens = vault.token(SERVER), vault.token(OPERATOR)
        self.as_operator = "--token-file", local.root.with_name("operator.token")
        self.as_operator[1].write_text(self.tokens[1])
        self.printed = ""
        self._s3_key: dict[str, str] = {}
        vault.create("packs", "acme")

    def configure(self) -> None:
        token_file = self.local.root.with_name("server.token")
        token_file.write_text(self.tokens[0])
        settings = {"address": self.vault.address, "ca_file": self.vault.ca_file}
        settings |= {"token_file": token_file, "refresh_s": "1s", "keep_s": f"{KEEP_S}s"}
        lines = (f'{key} = "{value}"\n' for key, value in settings.items())
        (self.local.root / "kms.toml").write_text("".join(lines))

    def attempt(self, *words: object) -> subprocess.CompletedProcess[str]:
        done = self.local.dfs("--config", self.local.root / "client.toml", *words)
        self.printed += done.stdout + done.stderr
        return done

    def dfs(self, *words: object) -> str:
        done = self.attempt(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def findings(self) -> set[str]:
        return set(
            re.findall(r'"code": "(\w*(?:KMS|KEY)\w*)"', self.attempt("status", "--json").stdout)
        )

    def keys(self) -> dict[str, Any]:
        found = json.loads(self.attempt("kms", "status", "--json", *self.as_operator).stdout)
        return {row["name"]: row for row in found["keys"]}

    def s3(self, address: str = "") -> Any:
        """Amazon's client, without retries."""
        if not self._s3_key:
            self._s3_key = json.loads(self.dfs("s3", "key", "create", "--json"))
        processes = self.local.status()["processes"]
        address = address or next(one["address"] for one in processes if one["role"] == "s3")
        return boto3.client(
            "s3",
            endpoint_url=f"http://{address}",
            aws_access_key_id=self._s3_key["access_key"],
            aws_secret_access_key=self._s3_key["secret_key"],
            region_name="us-east-1",
            config=Config(proxies={}, retries={"total_max_attempts": 1}, signature_version="s3v4"),
        )

    def restart_servers(self, source: Path | None = None) -> None:
        """Stop all chunkservers and the gateway, and start them."""
        for role, id_ in self.local.pids():
            if role in ("chunkserver", "s3"):
                self.local.stop(role, id_)
        self.local.source = source
        self.local.ok("up")


@contextmanager
def running_site(directory: Path) -> Iterator[Site]:
    """The cluster is not up yet."""
    local = Cluster(directory)
    with running_vault(directory / "vault") as vault:
        try:
            yield Site(local, vault)
        finally:
            local.source = None
            local("down", "--force", "--purge", "--yes")
