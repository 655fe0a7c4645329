"""A real cluster of processes for the verbs, one for the whole run; a directory for each test."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dfs.cli import main
from dfs.cli.target import PATIENCE_S, CommandSession, Target
from dfs.config import ENVIRONMENT_VARIABLE
from tests.conftest import ExpectedLogs
from tests.local.ports import base_port

Json = Any  # what a test expects of a document, it asserts


class Dfs:
    """Runs command lines in this process against the cluster, and keeps what they printed."""

    def __init__(self, capture: pytest.CaptureFixture[bytes], here: str) -> None:
        self._capture = capture
        self.here = here  # a directory of the cluster that is this test's own
        self.out, self.err = b"", ""

    def __call__(self, *arguments: object) -> int:
        """The exit code; a leading `:` of an argument stands for this test's directory."""
        return self._kept(main.run, [self.path(str(argument)) for argument in arguments])

    def inside(self, work: Callable[[CommandSession], Awaitable[int]]) -> int:
        """The same for work on a session: what no verb does, or not for this user."""
        return self._kept(Target(os.environ[ENVIRONMENT_VARIABLE], PATIENCE_S).run, work)

    def _kept(self, run: Callable[..., int], *arguments: object) -> int:
        self._capture.readouterr()
        code = run(*arguments)
        out, err = self._capture.readouterr()
        self.out, self.err = out, err.decode()
        return code

    def path(self, argument: str) -> str:
        return self.here + argument[1:] if argument.startswith(":") else argument

    def ok(self, *arguments: object) -> list[str]:
        """The lines that a successful command printed."""
        code = self(*arguments)
        assert (code, self.err) == (0, "")
        return self.out.decode(errors="surrogateescape").splitlines()

    def json(self, *arguments: object) -> Json:
        assert self(*arguments, "--json") == 0
        return json.loads(self.out)

    def write(self, path: str, data: bytes = b"") -> None:
        """A file of the cluster with these contents."""
        saved = os.dup(0)
        with tempfile.TemporaryFile() as file:
            file.write(data)
            file.seek(0)
            os.dup2(file.fileno(), 0)
            try:
                self.ok("put", "-", path)
            finally:
                os.dup2(saved, 0)
                os.close(saved)


def local(*arguments: object) -> None:
    command = [sys.executable, "-m", "dfs.cli.main", "local", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.fixture(scope="package")  # even an idle cluster takes processor time
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The root of a running cluster of one master and three chunkservers."""
    yield from running_cluster(tmp_path_factory.mktemp("cluster"))


def running_cluster(root: Path, chunkservers: int = 3) -> Iterator[Path]:
    try:
        servers = "--masters", 1, "--chunkservers", chunkservers
        local("up", "--root", root, *servers, "--base-port", base_port())
        yield root
    finally:
        local("down", "--root", root, "--purge", "--yes")


@pytest.fixture
def dfs(
    cluster: Path,
    request: pytest.FixtureRequest,
    capfdbinary: pytest.CaptureFixture[bytes],
    monkeypatch: pytest.MonkeyPatch,
    expected_logs: ExpectedLogs,
) -> Dfs:
    expected_logs("did not answer .* in time|session not kept alive")  # on a busy machine
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(cluster / "client.toml"))
    made = Dfs(capfdbinary, f"/{request.node.path.stem}-{request.node.name}")
    made.ok("mkdir", ":")
    return made
