"""A seed of the simulator in which one device is Bob's, and has Ann's folder as an accepted share.

A second engine syncs his home around it, on the same disk. Ann ends, narrows and renames the share.
Bob moves files across its border, moves its folder, and tidies it up when it has ended.

Besides the usual checks, his home gets exactly what he has put there, Ann gets none of his private
files, and he gets nothing that she writes while the share has ended.
"""

from itertools import count

import msgspec
import trio

from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from dfs.remote.drive.engine import ENDED
from dfs.remote.drive.names import SHARE_MARK, SHARED
from dfs.remote.drive.seams import OWN
from dfs.remote.sync_protocol import messages
from tests.drive.devices import Device
from tests.drive.fake_folder import FLAVOURS, FakeFolder
from tests.drive.simulate import Run
from tests.gateway.web.site import ANN, BOB

PLACE = f"{SHARED.decode()}/ann"
PRIVATE = b"private"


class InnerFolder(FakeFolder):
    """A directory on another device's disk, whose events and power cuts both clients get."""

    def __init__(self, outer: Device) -> None:
        self._outer, self._disk = outer, outer.folder
        super().__init__(outer.env.clock.wall_ns, outer.folder.flavour)
        self.new, self.would_empty = self._disk.new, self._disk.would_empty
        self._opened = self._disk._opened
        for name in ("trash", "staging"):
            outer.place(f"{PLACE}/{OWN.decode()}/{name}/")
        outer.write(f"{PLACE}/{OWN.decode()}/{SHARE_MARK.decode()}", b"")
        self.top = outer.inode(PLACE)
        self.flush()

    def _event(self, directory, name) -> None:
        super()._event(directory, name)
        self._disk._event(directory, name)

    def commit_names(self) -> None:
        self._disk.commit_names()

    def flush(self) -> None:
        self._disk.flush()

    def cut_power(self) -> None:
        self._outer.kill(power=True)


class SharedRun(Run):
    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self.kind = self.kind if self.kind in ("case", "large") else ""
        self.lone = None
        self.own: dict[bytes, bytes] = {}  # what Bob's home has to have
        self.numbers = count()
        self.name = b"ann"

    async def new_device(self) -> Device:
        async def find(_: bytes) -> list[int]:
            return [self.drives.home]

        device = await super().new_device() if self.devices else await self.new_laptop()
        device.link.find = find
        return device

    async def new_laptop(self) -> Device:
        drives, mount = self.drives, self.drives.site.mount
        self.ann = await drives.site.user(ANN)
        await self.give("edit")
        home = (await mount.lookup(mount.root_inode, b"bob")).inode
        self.inner = inner = await drives.device(account=BOB, top=drives.home)
        self.outer = outer = await drives.device(self.random.choice(list(FLAVOURS)), BOB, home)
        self.devices.remove(outer)
        outer.has_shares = inner.is_share = True
        outer.link.fate, outer.link.on_request = self.fate, self.on_request_for_home
        outer.meanwhile = self.kill_outer_at_times
        inner.folder = InnerFolder(outer)
        inner.folder.on_event, inner.folder.before_call = inner._event, inner._call
        return inner

    def kill_outer_at_times(self) -> None:
        if self.edits.is_on and self.random.random() < self.rate / 5:
            self.outer.kill()

    def on_request(self, route: str, body: bytes) -> None:
        assert PRIVATE not in body, "leaked to Ann"
        super().on_request(route, body)

    def on_request_for_home(self, route: str, body: bytes) -> None:
        if route == "/sync/batch":
            for change in msgspec.msgpack.decode(body, type=messages.Batch).changes:
                is_own = change.name.startswith(b"own")
                assert is_own or not isinstance(change, messages.Save), f"leaked: {change}"

    # -- Ann

    async def give(self, permission: str) -> None:
        self.tell("Ann shares for", permission)
        terms = {"users": ["bob"], "permission": permission}
        made = await self.ann.good("POST", f"files/{self.drives.home}/share", terms)
        self.share = f"shares/{made['shares'][0]['share_id']}"

    async def end(self) -> None:
        self.tell("Ann ends the share")
        await self.ann.good("DELETE", self.share)

    async def end_for_a_while(self) -> None:
        await self.end()
        news = self.edits.edited(b"")
        self.devices[1].write(f"news {next(self.numbers)}", news)
        self.devices[1].folder.flush()
        await self.pass_part(0.6)
        assert all(one.data != news for _, _, one in self.outer.folder.top.walk()), "leaked to Bob"
        await self.give("edit")

    async def narrow_for_a_while(self) -> None:
        for permission in ("view", "edit"):
            self.tell("Ann allows", permission)
            await self.ann.good("PATCH", self.share, {"permission": permission})
            await self.pass_part(0.3)

    async def rename(self) -> None:
        mount, old = self.drives.site.mount, self.name
        self.name = b"ann %d" % next(self.numbers)
        await mount.perform(Rename(mount.root_inode, old, mount.root_inode, self.name, 0, ROOT))

    # -- Bob

    def write_own(self, data: bytes) -> bytes:
        name = b"own %d" % next(self.numbers)
        self.own[name] = data
        self.outer.write(name.decode(), data)
        self.outer.folder.flush()
        return name

    async def move_in(self) -> None:
        name, folder = self.write_own(self.edits.edited(b"")), self.inner.folder
        await self.pass_part(0.2)
        self.tell("Bob moves in", name)
        folder.link(folder.top, b"from " + name, self.outer.inode(name.decode()))
        self.outer.remove(name.decode())
        del self.own[name]
        folder.flush()

    async def move_out(self) -> None:
        folder = self.inner.folder
        if files := [one for one in folder.visible() if one[2].kind == "file"]:
            path, directory, inode = self.random.choice(files)
            self.tell("Bob moves out", path)
            folder.link(directory, path.rpartition(b"/")[2], None)
            self.own[name := b"own %d" % next(self.numbers)] = inode.data
            self.outer.folder.link(self.outer.folder.top, name, inode)
            self.edits.replaced(inode.data)
            folder.flush()

    async def misplace_for_a_while(self) -> None:
        place = self.random.choice((PLACE, SHARED.decode()))
        for old, new in ((place, "elsewhere"), ("elsewhere", place)):
            self.tell("Bob moves", old, "to", new)
            self.outer.move(old, new)
            self.outer.folder.flush()
            self.inner.folder.is_mounted = new == place
            await self.pass_part(0.4)

    # -- the whole

    async def use(self, users, seconds: float) -> None:
        async def perform(*actions) -> None:
            for action in self.random.choices(actions, k=3):
                await self.pass_part(0.3)
                await action()

        self.write_own(PRIVATE)
        self.clients.start_soon(self.keep_running, self.outer)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(perform, self.end_for_a_while, self.narrow_for_a_while, self.rename)
            nursery.start_soon(perform, self.move_in, self.move_out, self.misplace_for_a_while)
            await super().use(users, seconds)

    async def play(self) -> None:
        try:
            async with trio.open_nursery() as self.clients:
                await super().play()
                self.clients.cancel_scope.cancel()
        finally:
            self.devices.append(self.outer)  # whose database is closed then

    async def decide(self, *, confirms: bool) -> None:
        while True:
            await self.clock.sleep(0.5)
            engine = self.inner.engine
            if engine and any(held := engine.status().held):
                self.tell("Bob decides", confirms, held)
                engine.confirm(held) if confirms else engine.undo()

    async def settle_deciding(self, *, confirms: bool) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: self.decide(confirms=confirms))
            await super().settle(None)
            nursery.cancel_scope.cancel()

    async def settle(self, written) -> None:
        await self.settle_deciding(confirms=self.random.random() < 0.5)
        if self.random.random() < 0.3:
            await self.tidy_up_after_the_end()
        with self.clock.move_on_after(60):  # a file that a program had locked is retried later
            while self.outer.engine.phase != "synced":
                await self.clock.sleep(0.1)
        found = await self.drives.entries(self.outer.top)
        home = {p: await self.drives.read(one.inode) for p, _, one in found if one.mode & 0o100000}
        assert home == self.own, f"Bob's home: {home} {self.own}"
        assert self.outer.engine.phase == "synced", f"no end: {self.outer.engine.status()}"

    async def tidy_up_after_the_end(self) -> None:
        before = self.inner.files()
        await self.end()
        await self.clock.sleep(1)
        assert (self.inner.engine.status().message, self.inner.files()) == (ENDED, before)
        self.inner.kill()
        for name in [name for name in self.inner.folder.top.entries if name != OWN]:
            self.inner.remove(name.decode())
        await self.give("edit")
        await self.settle_deciding(confirms=False)
