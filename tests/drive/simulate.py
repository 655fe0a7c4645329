"""Three devices and a mount change one folder, while processes die and links and disks fail.

    python -m tests.drive.simulate [--seed S] [--seeds N] [--story]

Every write adds a line that no other has. A line has to survive outside of the trashes, unless a
user who had it before their eyes has replaced or removed it. In the end all devices have what the
cluster has. In one seed of three only one user writes, and then the result is exactly their tree.
"""

from __future__ import annotations

import argparse
import itertools
import logging
import re
import sys
import tempfile
import traceback
from contextlib import suppress
from pathlib import Path
from random import Random
from unittest.mock import patch

import trio

from dfs.drive import mass_removals, trash
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    RemoveDirectory,
    Rename,
    RenameFlags,
    SetAttributes,
    Unlink,
)
from tests.drive.devices import Device, Drives, with_drives
from tests.drive.fake_folder import FLAVOURS, Inode
from tests.gateway.web.site import ANN

NAMES = b"a", b"b", b"c.txt", b"d.txt"
SECONDS, HELD_S = 6.0, 1.0
PADDING = Random(0).randbytes(1 << 20).hex().encode()[: 1 << 20] + b"\n"
LINE = re.compile(rb"<\d+>")


class Run:
    """One seed."""

    def __init__(self, drives: Drives, seed: int, story: bool) -> None:
        self.drives, self.clock, self.random = drives, drives.clock, Random(seed)
        self.numbers, self.is_told = itertools.count(1), story
        self.wanted: dict[bytes, None] = {}
        self.unsynced: dict[str, list[bytes]] = {}  # lines that a power cut may take, by device
        self.lone = self.random.choice((None, None, self.random.randrange(4)))
        self.rate = self.random.choice((0.002, 0.01, 0.03))  # of events, for each system call
        self.is_large = self.random.random() < 0.1
        self.is_on = True

    def tell(self, *words: object) -> None:
        if self.is_told:
            print(f"{self.clock.monotonic():8.3f}", *words)

    def edited(self, old: bytes) -> bytes:
        """Return new contents for a file whose old ones the user has seen."""
        line, what = b"<%d>" % next(self.numbers), self.random.random()
        self.wanted[line] = None
        if what < 0.3 or not old:
            self.replaced(old)
            is_large = self.is_large and self.random.random() < 0.4
            return line + b"\n-\n-\n" + PADDING * is_large
        return line + b"\n" + old if what < 0.65 else old + line + b"\n"

    def replaced(self, data: bytes) -> None:
        for line in LINE.findall(data):
            self.wanted.pop(line, None)

    # -- a user at a device

    def use(self, device: Device) -> None:
        random, folder = self.random, device.folder
        found, what = folder.visible(), random.random()
        above, directory = random.choice(
            [(b"", folder.top), *((p, one) for p, _, one in found if one.kind == "folder")]
        )
        name, before = random.choice(NAMES), dict(self.wanted)
        there = folder.child(directory, name)
        if what < 0.12 and there is None:
            self.tell(device.name, "mkdir", above, name)
            folder.link(directory, name, folder.new("folder"))
        elif what < 0.35 and (there is None or there.kind == "file"):
            new = folder.new("file")
            new.data = self.edited(there.data if there else b"")
            self.tell(device.name, "saves", above, name, LINE.findall(new.data))
            folder.link(directory, name, new)
        elif found:
            self.change(device, random.choice(found), (above, directory, name))
        if self.lone is not None or random.random() < 0.7:
            folder.flush()
        else:
            self.unsynced[device.name] += [line for line in self.wanted if line not in before]

    def change(self, device: Device, found, target) -> None:
        (path, parent, inode), (above, directory, name) = found, target
        folder, what, old = device.folder, self.random.random(), path.rpartition(b"/")[2]
        there = folder.child(directory, name)
        if what < 0.35 and inode.kind == "file":
            folder.change(inode, self.edited(inode.data))
            self.tell(device.name, "writes", path, LINE.findall(inode.data))
        elif what < 0.45 and inode.kind == "file":
            self.drives.nursery.start_soon(self.keep_open, device, inode)
        elif what < 0.5 and inode.kind == "file":
            inode.mode ^= 0o111
            folder.touched(inode)
        elif what < 0.7:
            self.tell(device.name, "removes", path)
            for one in (inode, *(one for _, _, one in inode.walk())):
                self.replaced(one.data)
            folder.link(parent, old, None)
        elif directory is inode or any(directory is one for _, _, one in inode.walk()):
            return
        elif there is None or (there is not inode and there.kind == inode.kind == "file"):
            self.tell(device.name, "moves", path, "to", above, name)
            self.replaced(there.data if there else b"")
            folder.link(parent, old, None)
            folder.link(directory, name, inode)

    async def keep_open(self, device: Device, inode: Inode) -> None:
        """Append through a descriptor, wherever the file is by then."""
        folder = device.folder
        folder.hold(inode)
        inode.is_locked = not folder.flavour.exchanges
        await self.clock.sleep(self.random.random() * HELD_S)
        inode.is_locked = False
        paths = [path for path, _, one in folder.top.walk() if one is inode]
        if self.is_on and paths:
            self.wanted[line := b"<%d>" % next(self.numbers)] = None
            self.tell(device.name, "appends", line, "to", paths)
            folder.change(inode, inode.data + line + b"\n")
            folder.flush()
        folder.release(inode)

    # -- a user on a mount

    async def use_mount(self) -> None:
        random, mount, drives = self.random, self.drives.site.mount, self.drives
        found, what, caller = await drives.entries(), random.random(), ANN.credentials
        folders = [drives.home, *(one.inode for _, _, one in found if one.mode & 0o040000)]
        directory, name = random.choice(folders), random.choice(NAMES)
        path, parent, old = random.choice(found) if found else (b"", 0, None)
        own = path.rpartition(b"/")[2]
        self.tell("mount", round(what, 2), path, directory, name)
        if what < 0.1:
            await mount.perform(MakeDirectory(directory, name, 0o755, caller))
        elif what < 0.3 or old is None:
            file = await mount.create_file(Create(directory, name, 0o644, True, caller))
            await self.rewrite(file, b"")
        elif what < 0.55:
            flags = int(RenameFlags.NOREPLACE)
            await mount.perform(Rename(parent, own, directory, name, flags, caller))
        elif old.mode & 0o040000:
            await mount.perform(RemoveDirectory(parent, own, caller))
        elif what < 0.7:
            data = await drives.read(old.inode)
            await mount.perform(Unlink(parent, own, caller, (old.inode, old.data_version)))
            self.replaced(data)
        else:
            data = await drives.read(old.inode)
            await self.rewrite(await mount.open_file(old.inode, caller, write=True), data)

    async def rewrite(self, file, old: bytes) -> None:
        """Write in place. What goes into a file that was replaced meanwhile is in its version."""
        mount, before = self.drives.site.mount, dict(self.wanted)
        data = self.edited(old)
        added = [line for line in self.wanted if line not in before]
        self.tell("mount writes", file.inode, LINE.findall(data))
        await file.write(0, data)
        await mount.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=len(data)))
        await file.flush()
        if not (await mount.attributes(file.inode)).nlink:
            self.replaced(b"".join(added))
        await file.close()

    # -- faults

    def meanwhile(self, number: int, device: Device) -> None:
        if not self.is_on or self.random.random() > self.rate:
            return
        what = self.random.random()
        if what < 0.6 and self.lone in (None, number):
            self.use(device)
        elif 0.6 < what < 0.7:
            device.folder.commit_names()
        elif 0.7 < what < 0.9:
            self.tell(device.name, "is killed", "with its power" * (what < 0.8))
            device.kill(power=what < 0.8)
            if what < 0.8:
                self.replaced(b"".join(self.unsynced[device.name]))
        elif what > 0.95:
            device.folder.is_full = not device.folder.is_full

    def fate(self, route: str) -> tuple[float, str]:
        what = self.random.random() / self.rate if self.is_on else 100
        delay_s = self.random.random() * (0.5 if what < 8 else 0.004)
        lost = "request" if what < 2 else "answer" if what < 6 else ""
        if lost:
            self.tell("lost:", lost, route)
        return delay_s, lost

    async def keep_running(self, device: Device) -> None:
        while True:
            await device.run(once=False)
            await self.clock.sleep(self.random.random() * 0.3)

    # -- the whole

    async def play(self) -> None:
        random, devices = self.random, []
        for number in range(3):
            devices.append(device := await self.drives.device(random.choice(list(FLAVOURS))))
            self.unsynced[device.name], device.link.fate = [], self.fate
            device.meanwhile = lambda n=number, d=device: self.meanwhile(n, d)
            device.loses_event = lambda: self.is_on and random.random() < self.rate
        async with trio.open_nursery() as nursery:
            for device in devices:
                nursery.start_soon(self.keep_running, device)
            until_s = self.clock.monotonic() + SECONDS
            while self.clock.monotonic() < until_s:
                await self.clock.sleep(random.choice((0.0, 0.05, 0.5)) * random.random())
                who = random.randrange(4) if self.lone is None else self.lone
                if who < len(devices):
                    self.use(devices[who])
                else:
                    with suppress(Failure):
                        await self.use_mount()
            self.is_on, written = False, None
            if self.lone is not None:
                written = (
                    await self.drives.tree() if self.lone == 3 else devices[self.lone].folder.tree()
                )
            await self.settle(devices)
            nursery.cancel_scope.cancel()
        await self.judge(devices, written)

    async def settle(self, devices: list[Device]) -> None:
        for device in devices:
            device.folder.is_full = False
        await self.clock.sleep(HELD_S + trash.AGAIN_NS / 1e9)
        for device in devices:
            while device.engine is None:
                await self.clock.sleep(0.1)
            device.engine.check_all()  # as every ten minutes
        calm, until_s = 0, self.clock.monotonic() + 60
        while calm < 8 and self.clock.monotonic() < until_s:
            await self.clock.sleep(0.1)
            calm = calm + 1 if all(one.engine.phase == "synced" for one in devices) else 0
        assert calm, [one.engine.status() for one in devices]

    async def judge(self, devices: list[Device], written) -> None:
        tree = await self.drives.tree()
        for device in devices:
            assert device.folder.tree() == tree, (
                device.name,
                _short(device.folder.tree()),
                _short(tree),
            )
        kept = set(LINE.findall(b"".join(filter(None, tree.values()))))
        assert not (lost := [line for line in self.wanted if line not in kept]), f"lost: {lost}"
        if written is not None:
            assert not any(b"conflict" in path for path in tree), _short(tree)
            files = [{p: d for p, d in one.items() if d is not None} for one in (tree, written)]
            assert files[0] == files[1], ("not the lone writer's", *map(_short, files))


def _short(tree):
    return {path: data and LINE.findall(data) for path, data in sorted(tree.items())}


def run(directory: Path, seed: int, *, story: bool = False) -> None:
    """Raises AssertionError, perhaps in a group."""
    with patch.object(trash, "AGAIN_NS", 15 * 10**8), patch.object(mass_removals, "FILES_MIN", 999):
        with_drives(directory, lambda drives: Run(drives, seed, story).play(), seed=seed)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--story", action="store_true", help="tell what users and faults do")
    arguments, failed = parser.parse_args(), 0
    logging.basicConfig(level=logging.ERROR)
    for seed in range(arguments.seed, arguments.seed + arguments.seeds):
        with tempfile.TemporaryDirectory() as directory:
            try:
                run(Path(directory), seed, story=arguments.story)
            except (AssertionError, ExceptionGroup) as error:
                while isinstance(error, ExceptionGroup):
                    error = error.exceptions[0]
                failed += 1
                print(
                    f"seed {seed} FAILED:",
                    *traceback.format_exception(error, limit=-1)[1:],
                    flush=True,
                )
    print(f"{arguments.seeds - failed} of {arguments.seeds} seeds passed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
