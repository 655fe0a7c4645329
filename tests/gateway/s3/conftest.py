"""A real cluster with two gateways and a mount, for all tests of a run; a bucket for each test."""

import json
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests.local.driver import Local

Client = Any  # boto3 makes its methods when it runs
_numbers = count(1)
USERS = {"alice": 2001, "bob": 2002}


class Site:
    """The cluster, its gateways' addresses, and who has which key."""

    def __init__(
        self, local: Local, endpoints: list[str], keys: dict[str, tuple[str, str]]
    ) -> None:
        self.local, self.endpoints, self.keys = local, endpoints, keys

    def client(self, user: str = "alice", gateway: int = 0, **options: Any) -> Client:
        """What a program has of Amazon's SDK; `user` "" is anybody."""
        # Without a key, the SDK would look for one at the machine's metadata address.
        access_key, secret_key = self.keys[user] if user else ("unsigned", "unsigned")
        settings: dict[str, Any] = {"retries": {"max_attempts": 1}, **options}
        if not user:
            from botocore import UNSIGNED

            settings["signature_version"] = UNSIGNED
        return boto3.client(
            "s3",
            endpoint_url=self.endpoints[gateway],
            aws_access_key_id=access_key,
            aws_secret_access_key=secret_key,
            region_name="us-east-1",
            config=Config(**settings),
        )

    @property
    def mount(self) -> Path:
        return self.local.mount

    def dfs(self, *arguments: object) -> str:
        done = self.local.dfs(*arguments, "--config", self.local.root / "client.toml")
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture(scope="package")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    local = Local(tmp_path_factory.mktemp("s3"))
    second: subprocess.Popen[str] | None = None
    try:
        local.ok("up", "--masters", 1, "--chunkservers", 1, "--s3", "--mount", local.mount)
        made = Site(local, [_first_endpoint(local)], {})
        for name, uid in USERS.items():
            told = json.loads(
                made.dfs("s3", "key", "create", "--uid", uid, "--name", name, "--json")
            )
            made.keys[name] = told["access_key"], told["secret_key"]
        second, endpoint = start_gateway(local)
        made.endpoints.append(endpoint)
        yield made
    finally:
        if second is not None:
            second.terminate()
            second.wait()
        local("down", "--force", "--purge", "--yes")


def _first_endpoint(local: Local) -> str:
    rows = json.loads(local.ok("status", "--json"))["processes"]
    return next(f"http://{row['address']}" for row in rows if row["role"] == "s3")


def start_gateway(
    local: Local, program: tuple[str, str] = ("-m", "dfs.cli.main")
) -> tuple[subprocess.Popen[str], str]:
    """One more, and its address. `program` tells Python what to run."""
    command = [sys.executable, *program, "s3", "run", "--listen", "127.0.0.1:0"]
    command += ["--config", str(local.root / "client.toml")]
    gateway = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    assert gateway.stderr is not None
    line = next(line for line in gateway.stderr if "serving" in line)
    # It writes a line for each request, and would wait for ever once the pipe is full.
    threading.Thread(target=gateway.stderr.read, daemon=True).start()
    return gateway, line.split()[-1]


@pytest.fixture
def alice(site: Site) -> Client:
    return site.client("alice")


@pytest.fixture
def new_bucket(alice: Client) -> Callable[..., str]:
    """Makes buckets of alice's."""

    def make(**options: Any) -> str:
        name = f"test-{next(_numbers)}"
        alice.create_bucket(Bucket=name, **options)
        return name

    return make


@pytest.fixture
def bucket(new_bucket: Callable[..., str]) -> str:
    return new_bucket()


def refused(call: Callable[..., Any], **arguments: Any) -> tuple[int, str]:
    """The status and the code with which S3 refuses that."""
    from botocore.exceptions import ClientError

    with pytest.raises(ClientError) as caught:
        call(**arguments)
    answer = caught.value.response
    return answer["ResponseMetadata"]["HTTPStatusCode"], answer["Error"]["Code"]
