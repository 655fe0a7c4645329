"""Devices that run the real `dfs drive`, and a link to their gateway that can be cut."""

import json
import os
import select
import socket
import socketserver
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from click.testing import CliRunner

from dfs.cli import main
from tests.house import ROOT


def files_below(top: Path) -> dict[bytes, bytes]:
    found = (path for path in top.rglob("*") if not any(p.startswith(".dfs") for p in path.parts))
    return {bytes(path.relative_to(top)): path.read_bytes() for path in found if path.is_file()}


class Laptop:
    def __init__(self, home: Path, gateway) -> None:
        self.folder, (self.url, self.token) = home / "Drive", gateway
        self.variables = os.environ | {"XDG_CONFIG_HOME": str(home / "config")}
        self.variables.pop("DBUS_SESSION_BUS_ADDRESS", None)  # the developer's own desktop
        self._process: subprocess.Popen | None = None

    def command(self, *words):
        return [sys.executable, "-m", "dfs.cli.main", "drive", *map(str, words)]

    def attempt(self, *words):
        how = {"env": self.variables, "capture_output": True, "text": True, "timeout": 200}
        return subprocess.run(self.command(*words), check=False, **how)

    def ok(self, *words) -> str:
        done = self.attempt(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def begin(self, name: str, *path: str) -> Laptop:
        self.ok("login", self.url, "--token", self.token, "--device", name)
        self.ok("add", self.folder, *path)
        return self

    def with_release(self, commit: str) -> Laptop:
        """Return the same device with an earlier client."""
        archive = subprocess.run(["git", "archive", commit, "dfs"], cwd=ROOT, capture_output=True)
        if archive.returncode:
            pytest.skip("needs the history of this repository")
        home = self.folder.parent
        subprocess.run(["tar", "-x", "-C", home], input=archive.stdout, check=True)
        old = Laptop(home, (self.url, self.token))
        old.variables |= {"PYTHONPATH": str(home), "PYTHONSAFEPATH": "1"}
        return old

    def synced(self) -> dict:
        """Sync, and return the status."""
        (status,) = json.loads(self.attempt("status", "--wait", "--json").stdout)
        return status

    @contextmanager
    def running(self):
        self.restart()
        try:
            yield self
        finally:
            self._process.terminate()
            code = self._process.wait(60)
        assert code == 0

    def restart(self) -> None:
        """Kill the client, and start another."""
        if self._process is not None:
            assert self._process.poll() in (None, 0), "the client has crashed"
            self._process.kill()
            self._process.wait()
        self._process = subprocess.Popen(self.command("run", "-q"), env=self.variables)

    def files(self) -> dict[bytes, bytes]:
        return files_below(self.folder)


class Link(socketserver.ThreadingTCPServer):
    """Passes connections on to a port on loopback, unless it `is_cut`."""

    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), None)
        self._port, self.is_cut = port, False
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, near, _) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._port)) as far:
            while not self.is_cut:
                for source in select.select([near, far], [], [], 0.1)[0]:
                    if not (data := source.recv(1 << 18)):
                        return
                    (far if source is near else near).sendall(data)

    def __exit__(self, *_) -> None:
        self.is_cut = True
        self.shutdown()
        self.server_close()


class QuickLaptop(Laptop):
    """Its commands run in this process, which saves their start. `running` is a real process."""

    def attempt(self, *words):
        return self.dfs("drive", *words)

    def dfs(self, *words):
        with CliRunner().isolation(env=dict.fromkeys(os.environ) | self.variables) as streams:
            code = main.run([*map(str, words)])
            sys.stdout.flush()
            sys.stderr.flush()
            texts = [one.getvalue().decode(errors="surrogateescape") for one in streams[:2] if one]
        return subprocess.CompletedProcess(words, code, texts[0], texts[-1])

    def json(self, *words):
        return json.loads(self.ok(*words, "--json"))

    def sync(self) -> dict[str, dict]:
        """Return the statuses by the folders' names."""
        statuses = json.loads(self.attempt("status", "--wait", "--json").stdout)
        return {os.path.basename(one["folder"]): one for one in statuses}

    def refuses(self, text: str, *words) -> None:
        done = self.attempt(*words)
        assert (done.returncode > 0, done.stderr.count("\n")) == (True, 1), done
        assert text in done.stderr, done.stderr
