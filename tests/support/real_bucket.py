"""A bucket of a real S3 server on loopback: MinIO, from `DFS_MINIO` or the PATH.

Import the fixture `minio`, or use `running` for a server with TLS or other settings. Without the
program the test is skipped. The server gets none of our environment, and contacts nobody.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from chunkserver.packs.bucket import BucketSettings
from tests.support.certificates import make_certificate
from tests.support.endpoints import free_port
from tests.waiting import until

QUIET = {"MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_BROWSER": "off"}


class Minio:
    """One server with one bucket. It can be killed, and started again with its objects."""

    def __init__(self, directory: Path, *, tls: bool, environment: dict[str, str]) -> None:
        program = shutil.which(os.environ.get("DFS_MINIO", "minio"))
        if program is None:
            pytest.skip("minio is not installed")
        address, certificates = f"127.0.0.1:{free_port()}", directory / "certificates"
        certificates.mkdir(parents=True)
        settings = BucketSettings(f"http://{address}", "cold", "access", "very-secret", "here-1")
        if tls:
            make_certificate(certificates / "public.crt", certificates / "private.key")
            chain = str(certificates / "public.crt")
            settings = replace(settings, endpoint=f"https://{address}", ca_file=chain)
        self.settings, self._log = replace(settings, prefix="dfs/"), directory / "minio.log"
        self._command = [program, "server", "--quiet", "--address", address]
        self._command += ["--certs-dir", str(certificates), str(directory / "objects")]
        self._environment = QUIET | environment
        self._environment |= {
            "HOME": str(directory),
            "MINIO_ROOT_USER": settings.access_key,
            "MINIO_ROOT_PASSWORD": settings.secret_key,
            "MINIO_SITE_REGION": settings.region,
        }
        self.process: subprocess.Popen[bytes] | None = None

    def client(self) -> Any:
        """Amazon's client, for a second opinion."""
        return boto3.client(
            "s3",
            endpoint_url=self.settings.endpoint,
            aws_access_key_id=self.settings.access_key,
            aws_secret_access_key=self.settings.secret_key,
            region_name=self.settings.region,
            verify=self.settings.ca_file or None,
            config=Config(proxies={}, retries={"total_max_attempts": 1}, defaults_mode="legacy"),
        )

    def start(self) -> None:
        with self._log.open("ab") as log:
            self.process = subprocess.Popen(
                self._command, stdout=log, stderr=log, env=self._environment
            )
        with closing(self.client()) as client:
            until(lambda: self._has_bucket(client))

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def _has_bucket(self, client: Any) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, self._log.read_text()
        try:
            if not client.list_buckets()["Buckets"]:
                where = {"LocationConstraint": self.settings.region}
                client.create_bucket(Bucket=self.settings.bucket, CreateBucketConfiguration=where)
        except BotoCoreError, ClientError:
            return False
        return True


@contextmanager
def running(directory: Path, *, tls: bool = False, **environment: str) -> Iterator[Minio]:
    server = Minio(directory, tls=tls, environment=environment)
    try:
        server.start()
        yield server
    finally:
        server.kill()


@pytest.fixture
def minio(tmp_path: Path) -> Iterator[Minio]:
    with running(tmp_path / "minio") as server:
        yield server
