"""Keeps the connections of a node's mounts open, together with the other processes of the driver.

The kernel ends a FUSE connection when the last descriptor of it is closed. So each process holds
one for every mount, and gets those that it lacks from its peers. A mount survives as long as any
of them does.

    STATE/mounts/MINOR-TOKEN/   see `fuse.resuming.state`; MINOR is that of the mount's device
    STATE/peers/TOKEN           the socket of a process. It takes a mount's name, and answers one
                                byte, with the descriptor if it has that.

All methods block.
"""

import os
import secrets
import socket
import threading
from contextlib import suppress
from pathlib import Path

import msgspec

from dfs.daemon.mountinfo import Mounted
from fuse.lifecycle import mountpoints
from fuse.resuming.state import WANTED, Wanted

ANSWER_S = 2.0


class Devices:
    """`held` has the descriptors by name. `ended` has the mounts to which nobody is connected."""

    def __init__(self, state: Path) -> None:
        self.mounts, self._peers = state / "mounts", state / "peers"
        for directory in (self.mounts, self._peers):
            directory.mkdir(0o700, parents=True, exist_ok=True)
        self.held, self.ended = dict[str, int](), set[str]()
        self.is_complete = False  # `held` has all descriptors that the peers have
        # No descriptor is closed while another thread holds `guard`.
        self.guard, self._looking = threading.Lock(), threading.Lock()
        # The path of a socket is limited to 107 bytes.
        self._short = f"/proc/self/fd/{os.open(self._peers, os.O_PATH)}"
        self._name, listener = secrets.token_hex(8), _socket()
        listener.bind(new := f"{self._short}/.{self._name}")
        listener.listen()
        os.rename(new, self._peers / self._name)
        threading.Thread(target=self._answer, args=(listener,), daemon=True).start()

    def _answer(self, listener: socket.socket) -> None:
        listener.settimeout(None)
        while True:
            with suppress(OSError), listener.accept()[0] as peer:
                peer.settimeout(ANSWER_S)
                name = os.fsdecode(peer.recv(256))
                with self.guard:
                    socket.send_fds(peer, [b"!"], [self.held[name]] if name in self.held else [])

    def add(self, mounted: Mounted, device: int, wanted: Wanted) -> Path:
        """Take the descriptor of a new mount, and make its directory."""
        name = f"{_prefix(mounted)}{secrets.token_hex(8)}"
        with self._looking:
            self.held[name] = device
            (new := self.mounts / f".{name}").mkdir(0o700)
            (new / WANTED).write_bytes(msgspec.json.encode(wanted))
            return new.rename(self.mounts / name)

    def directory_of(self, mounted: Mounted) -> Path | None:
        """None if the mount has no connection any more."""
        found = (name for name in list(self.held) if name.startswith(_prefix(mounted)))
        return next((self.mounts / name for name in found), None)

    def look(self) -> None:
        """Fetch the descriptors of new mounts, and close those of mounts that have ended."""
        with self._looking:
            names = {name for name in os.listdir(self.mounts) if not name.startswith(".")}
            with self.guard:
                for name, device in list(self.held.items()):
                    if name not in names or mountpoints.has_ended(device):
                        os.close(self.held.pop(name))
                        self.ended.add(name)
            answers = [self._fetch(name) for name in sorted(names - self.held.keys() - self.ended)]
            self.ended, self.is_complete = self.ended & names, all(answers)

    def _fetch(self, name: str) -> bool:
        """Returns False if a peer has not answered that may have it."""
        is_known = True
        for peer in os.listdir(self._peers):
            try:
                if not peer.startswith(".") and (devices := self._ask(peer, name)):
                    os.set_inheritable(devices[0], False)
                    self.held[name] = devices[0]
                    return True
            except ConnectionRefusedError, FileNotFoundError:
                (self._peers / peer).unlink(missing_ok=True)
            except OSError:
                is_known = False
        if is_known:
            self.ended.add(name)
        return is_known

    def _ask(self, peer: str, name: str) -> list[int]:
        with _socket() as connection:
            connection.connect(f"{self._short}/{peer}")
            connection.send(os.fsencode(name))
            answer, devices, *_ = socket.recv_fds(connection, 1, 1)
        if not answer:
            raise ConnectionResetError
        return devices


def _prefix(mounted: Mounted) -> str:
    return mounted.device.partition(":")[2] + "-"


def _socket() -> socket.socket:
    made = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    made.settimeout(ANSWER_S)
    return made
