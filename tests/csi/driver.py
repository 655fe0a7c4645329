"""The driver's processes beside a real cluster, and a caller in the kubelet's place."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

import grpc
import pytest

from dfs.daemon.mountinfo import mount_table
from fuse.csi import messages as m
from fuse.csi import protobuf
from fuse.lifecycle import mountpoints
from tests.local.driver import Local
from tests.support import fork_server
from tests.waiting import until

NEEDS = [
    pytest.mark.mount,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.getuid() != 0, reason="only root mounts volumes"),
]
MANY_WRITERS, MIB = 5, 1 << 20


def access(*flags: str, mode: int = MANY_WRITERS) -> m.VolumeCapability:
    return m.VolumeCapability(None, m.MountAccess("", flags), m.Number(mode))


@contextmanager
def refused(status: str, text: str = "") -> Iterator[None]:
    with pytest.raises(grpc.RpcError) as raised:
        yield
    assert (raised.value.code().name, text in raised.value.details()) == (status, True), (
        raised.value
    )


class Caller:
    def __init__(self, socket: Path) -> None:
        self.socket = socket

    def call(self, method: str, request: object = m.Empty(), answer: type = m.Empty) -> Any:
        name = f"/{method}" if "." in method else f"/csi.v1.{method}"
        with grpc.insecure_channel(f"unix://{self.socket}") as channel:
            call = channel.unary_unary(name, protobuf.encode, partial(protobuf.decode, answer))
            return call(request, timeout=120, wait_for_ready=True)

    def create(
        self, name: str, size: int = 0, source: m.ContentSource | None = None, **parameters: str
    ) -> str:
        request = m.CreateVolume(name, m.CapacityRange(size), (access(),), parameters, source)
        return self.call("Controller/CreateVolume", request, m.OneVolume).volume.volume_id


class Driver(Caller):
    """One node: a process with the roles controller and node, and one that runs the mounts."""

    def __init__(self, local: Local, base: Path, node: str = "one") -> None:
        super().__init__(base / "csi.sock")
        self.node = node
        self.local, self.base, self.processes = local, base, dict[str, subprocess.Popen]()
        base.mkdir()
        roles, self._next = ("node", "mounts"), dict[str, subprocess.Popen]()
        if os.environ.get(fork_server.OFF_VARIABLE):
            self._next = {role: self._prepared(role) for role in roles}
        for role in roles:
            self.start(role)

    def _command(self, role: str) -> list[str]:
        words = [
            f"--config={self.local.root}/client.toml",
            f"--role={role}",
            f"--node-id={self.node}",
        ]
        words += [f"--state={self.base}/state", f"--ready-file={self.base}/{role}.ready"]
        words += ["--role=controller", f"--endpoint=unix://{self.socket}"] * (role == "node")
        return [sys.executable, "-m", "dfs.cli.main", "csi", "run", *words]

    def _prepared(self, role: str) -> subprocess.Popen:
        """A fork of the test closes its files, which waits while nobody serves their mount.

        So without the fork server, which has none of them, each process is forked in advance.
        """
        later = ["sh", "-c", 'read go && exec "$0" "$@"', *self._command(role)]
        return subprocess.Popen(later, stdin=PIPE, start_new_session=True)

    def start(self, role: str) -> None:
        (ready := self.base / f"{role}.ready").unlink(missing_ok=True)
        if self._next:
            process = self._next[role]
            with process.stdin:
                process.stdin.write(b"\n")
        else:
            process = subprocess.Popen(self._command(role), stdin=DEVNULL, start_new_session=True)
        self.processes[role] = process
        until(lambda: ready.exists() or process.poll() is not None)
        assert ready.exists()
        if self._next:
            self._next[role] = self._prepared(role)

    def stop(self, role: str, number: int = signal.SIGTERM) -> None:
        """SIGKILL reaches all processes of the role, as in a container."""
        process = self.processes.pop(role)
        (os.killpg if number == signal.SIGKILL else os.kill)(process.pid, number)
        assert process.wait(60) == (-number if number == signal.SIGKILL else 0)

    def paths(self, id: str, pod: str) -> tuple[str, str]:
        name = id.rpartition("/")[2]
        return f"{self.base}/staged/{name}", f"{self.base}/pods/{pod}/{name}"

    def publish(
        self,
        id: str,
        *flags: str,
        pod: str = "a",
        read_only: bool = False,
        mode: int = MANY_WRITERS,
    ) -> Path:
        staged, target = self.paths(id, pod)
        for directory in (staged, os.path.dirname(target)):
            with suppress(FileExistsError):  # it may be a dead mount
                os.makedirs(directory)
        capability = access(*flags, mode=mode)
        self.call("Node/NodeStageVolume", m.Stage(id, staged, capability))
        self.call("Node/NodePublishVolume", m.Publish(id, staged, target, capability, read_only))
        return Path(target)

    def unpublish(self, id: str, pod: str = "a") -> None:
        staged, target = self.paths(id, pod)
        self.call("Node/NodeUnpublishVolume", m.AtPath(id, target))
        self.call("Node/NodeUnstageVolume", m.AtPath(id, staged))

    def end(self) -> None:
        for mounted in mount_table():
            if mounted.mountpoint.startswith(f"{self.base}/"):
                with suppress(Exception):
                    mountpoints.abort(mounted)
        for role in list(self.processes):
            self.stop(role, signal.SIGKILL)
        for process in self._next.values():
            process.communicate()


def pid_of(volume: Path) -> int:
    return int(json.loads(os.getxattr(volume, mountpoints.MOUNT_NAME))["pid"])
