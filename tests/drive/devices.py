"""Sync clients on fake folders, which use the real gateways of a simulated cluster."""

import math
import re
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from pathlib import Path
from random import Random
from urllib.parse import quote

import trio

from dfs.client.tree import Tree
from dfs.errors import Code, Failure
from dfs.gateway.web.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.net.http.connection import Response
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import CONFIG_NAME, MARK, MARK_VALUE
from dfs.remote.drive.engine import Engine, Setup
from dfs.remote.drive.names import Rules
from dfs.remote.drive.status import Status
from dfs.remote.rest import errors
from tests.drive.fake_folder import FLAVOURS, FakeFolder
from tests.gateway.web.site import ANN, Site, User, on_site


class Killed(BaseException):
    """The client's process has ended in a system call."""


async def pass_on(pieces, channel: trio.MemorySendChannel) -> None:
    """Send a streamed answer, as long as it is read. None says that it was broken off."""
    with channel, suppress(trio.BrokenResourceError):
        try:
            async with aclosing(pieces):
                async for piece in pieces:
                    channel.send_nowait(piece)
        except BaseException as error:
            with suppress(trio.BrokenResourceError):
                channel.send_nowait(None)
            if not isinstance(error, OSError | Failure):
                raise


class MortalGateway:
    """A gateway on a node of its own, which can be killed."""

    def __init__(self, site: Site, name: str) -> None:
        self._site, self._name = site, name
        self._requests: trio.MemorySendChannel | None = None
        self._waiting: list[trio.Event] = []
        site.scene.world.spawn(name, self._run)

    async def _run(self, env) -> None:
        async def serve(gateway: Gateway, request, answers, done) -> None:
            response = await gateway.answer(request)
            answers.append(response)
            done.set()
            if (pieces := response.pieces) is not None:  # they are made on this node
                sent, response.pieces = trio.open_memory_channel(math.inf)
                await pass_on(pieces, sent)

        async with self._site.scene.mount(self._name) as client, trio.open_nursery() as nursery:
            gateway = Gateway(env, client)
            self._requests, received = trio.open_memory_channel(math.inf)
            async for one in received:
                nursery.start_soon(serve, gateway, *one)

    def restart(self) -> None:
        self._requests = None
        self._site.scene.world.restart(self._name)
        while self._waiting:
            self._waiting.pop().set()

    async def answer(self, request) -> Response:
        answers, done = [], trio.Event()
        if self._requests is not None:
            self._waiting.append(done)
            self._requests.send_nowait((request, answers, done))
            await done.wait()
        return answers[0] if answers else Response(502, {}, b"")


class Link:
    """A device's connection. A request goes on at the gateway whatever becomes of its sender.

    `fate` returns the delay of a request, and "request" or "answer" if that is lost.
    """

    def __init__(self, site: Site, user: User, nursery: trio.Nursery) -> None:
        self._clock, self.user, self._nursery = site.scene.clock, user, nursery
        self.fate: Callable[[str], tuple[float, str]] = lambda route: (0.001, "")
        self.on_request: Callable[[str, bytes], None] = lambda route, body: None
        self.routes: list[str] = []
        self.body_max_bytes = math.inf  # of a proxy
        self.buffers = False  # whether a proxy holds an answer back until its end
        self.has_watch = True  # False: the gateway is of an older release
        self.shared: list[int] = []  # the ids of received shares
        self.sent_bytes = self.received_bytes = 0

    async def send(self, method: str, route: str, body: bytes) -> bytes:
        await trio.lowlevel.checkpoint_if_cancelled()  # killed in its commit, a client gets here
        (delay_s, lost), answers, done = self.fate(route), [], trio.Event()

        async def deliver() -> None:
            await self._clock.sleep(delay_s)
            answers.append(await self.user.ask(method, route.lstrip("/"), body))
            done.set()

        if len(body) > self.body_max_bytes:
            raise errors.of_answer(413, b"<html>", "the gateway", "")
        self.routes.append(route)
        self.on_request(route, body)
        if lost != "request":
            self._nursery.start_soon(deliver)
        if lost:
            await self._clock.sleep(0.02)
            raise Failure(Code.CONNECTION_LOST, "the link is cut")
        await done.wait()
        (answer,) = answers
        assert answer.status != 500, answer
        self.sent_bytes += len(body)
        self.received_bytes += len(answer.data)
        if answer.status >= 300:
            raise errors.of_answer(answer.status, answer.data, "the gateway", "")
        return answer.data

    async def lines(self, route: str, body: bytes):
        await trio.lowlevel.checkpoint_if_cancelled()
        (delay_s, lost), (sent, received) = self.fate(route), trio.open_memory_channel(math.inf)

        async def deliver() -> None:
            await self._clock.sleep(delay_s)
            path = route.lstrip("/") if self.has_watch else "sync/unknown"
            response = await self.user.begin("POST", path, body)
            assert response.status != 500, response
            with suppress(trio.BrokenResourceError):
                sent.send_nowait(response)
            if response.pieces is not None:
                await pass_on(response.pieces, sent)

        self.routes.append(route)
        self.on_request(route, body)
        if lost != "request":
            self._nursery.start_soon(deliver)
        with received:
            if lost:
                await self._clock.sleep(0.02)
                raise Failure(Code.CONNECTION_LOST, "the link is cut")
            if (head := await received.receive()).status >= 300:
                raise errors.of_answer(head.status, head.body, "the gateway", "")
            held = []
            async for line in received:
                if line is None:
                    raise Failure(Code.CONNECTION_LOST, "the answer is broken off")
                held.append(line)
                if not self.buffers:
                    yield held.pop()
            for line in held:
                yield line

    def in_flight_bytes(self) -> int:
        return 0

    async def find(self, path: bytes) -> list[int]:
        if not path.startswith(b"/"):
            return self.shared
        answer = await self.user.ask("GET", f"files?path={quote(path)}")
        if answer.status >= 500:
            raise errors.of_answer(answer.status, answer.data, "the gateway", "")
        return [int(answer.json["file_id"])] if answer.status == 200 else []


class Device:
    """A folder, its database, and the client's process while that runs."""

    def __init__(self, site: Site, name: str, link: Link, top: int, flavour: str) -> None:
        self.name, self.link, self.top = name, link, top
        self.path = b"share" if link.shared else b"/ann"
        self.env = site.scene.world.env(name)
        self.folder = FakeFolder(self.env.clock.wall_ns, FLAVOURS[flavour])
        self.folder.on_event, self.folder.before_call = self._event, self._call
        self.database = sqlite3.connect(":memory:")
        self.ignored, self.excluded = b"", list[bytes]()
        self.has_shares = self.is_share = False
        self.key: Key | None = None
        self.meanwhile: Callable[[], None] = lambda: None  # before each system call
        self.loses_event: Callable[[], bool] = lambda: False
        self.engine: Engine | None = None
        self.calls_max, self._calls = 3000, (0.0, 0)  # in one moment
        self._scope, self._is_killed = trio.CancelScope(), False

    def _event(self, path: bytes) -> None:
        if self.engine is not None and not self.loses_event():
            self.engine.hint([path])

    def _call(self) -> None:
        now = self.env.clock.monotonic()
        self._calls = now, self._calls[1] + 1 if now == self._calls[0] else 0
        assert self._calls[1] < self.calls_max, (
            "the client spins",
            self.engine and self.engine._planned,
        )
        if not self._is_killed:
            self.meanwhile()
        if self._is_killed:
            raise Killed

    def kill(self, *, power: bool = False) -> None:
        """End the process. What it has not committed is lost."""
        self._is_killed = True
        self.database.rollback()
        self.database.execute("PRAGMA query_only=1")
        self._scope.cancel()
        if power:
            self.folder.cut_power()

    async def run(self, *, once: bool) -> Status | None:
        """Run one process. Returns None if it was killed, or has found no usable folder."""
        self._scope, self._is_killed, status = trio.CancelScope(), False, None
        self.folder.was_missed = False
        self.database.rollback()
        self.database.execute("PRAGMA query_only=0")
        rules = Rules(self.ignored, self.excluded, self.folder.refusal, has_shares=self.has_shares)
        about = (
            self.link,
            rules,
            self.name,
            self.top,
            self.path,
            self.link.find,
            *[lambda *_: None] * 2,
        )
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    engine = Engine(
                        Setup(
                            self.env,
                            self.folder,
                            self.database,
                            *about,
                            is_share=self.is_share,
                            key=self.key,
                        ),
                        nursery,
                    )
                    self.engine = None if once else engine
                    await engine.run(once=once)
                    status = engine.status()
                    nursery.cancel_scope.cancel()
        except* Killed, OSError, sqlite3.OperationalError:
            if not self._is_killed and not self.folder.was_missed:
                raise
        self.engine = None
        return status

    async def sync(self, phase: str = "synced") -> Status:
        """Like `dfs drive run --once`."""
        with self.env.clock.fail_after(300):
            status = await self.run(once=True)
        assert status is not None
        assert status.phase == phase, status
        return status

    # -- for directed tests

    def place(self, path: str):
        """Return directory and name. Missing directories are made."""
        at, (*above, name) = self.folder.top, path.encode().split(b"/")
        for one in above:
            if self.folder.child(at, one) is None:
                self.folder.link(at, one, self.folder.new("folder"))
            at = self.folder.child(at, one)
        return at, name

    def inode(self, path: str):
        return self.folder.child(*self.place(path))

    def write(self, path: str, data: bytes) -> None:
        if self.inode(path) is None:
            self.folder.link(*self.place(path), self.folder.new("file"))
        self.folder.change(self.inode(path), data)

    def move(self, old: str, new: str | None) -> None:
        inode, target = self.inode(old), new and self.place(new)
        self.folder.link(*self.place(old), None)
        if target:
            self.folder.link(*target, inode)
            if self.engine is not None and not self.loses_event():
                self.engine.renamed([(old.encode(), new.encode())])

    def remove(self, path: str) -> None:
        self.move(path, None)

    def files(self) -> dict[str, bytes]:
        return {
            path.decode(): data for path, data in self.folder.tree().items() if data is not None
        }


class Drives:
    """A site at which devices sync Ann's home."""

    def __init__(self, site: Site, nursery: trio.Nursery, home: int) -> None:
        self.site, self.nursery, self.home, self.clock = site, nursery, home, site.scene.clock
        self.devices: list[Device] = []
        self.key: Key | None = None

    async def encrypt(self) -> None:
        """Make the home an encrypted folder, before any device is added."""
        self._random = Random(0).randbytes
        self.key = Key(self._random(32))
        await self.site.mount.perform(SetXattr(self.home, MARK, MARK_VALUE, 0, ROOT))
        await self.site.put(ANN, f"/ann/{CONFIG_NAME.decode()}", b"{}")

    def stored_path(self, path: bytes) -> bytes:
        return b"/".join(map(self.key.names.encrypt, path.split(b"/"))) if self.key else path

    def stored(self, data: bytes) -> bytes:
        return self.key.contents.encrypt(data, self._random) if self.key else data

    def plain(self, stored: bytes) -> bytes:
        return self.key.contents.decrypt(stored) if self.key else stored

    async def device(self, flavour: str = "ext4", account=ANN, top: int = 0) -> Device:
        number = len(self.devices) + 1
        link = Link(self.site, await self.site.user(account, number % 2), self.nursery)
        link.shared = [top] if top else []
        self.devices.append(Device(self.site, f"pc{number}", link, top or self.home, flavour))
        self.devices[-1].key = self.key if top in (0, self.home) else None
        return self.devices[-1]

    async def attributes(self, path: str):
        return await Tree(self.site.mount, ROOT).find(b"/ann/" + self.stored_path(path.encode()))

    async def entries(self, folder: int = 0, above: bytes = b"") -> list:
        """Return path, directory and attributes of all that is in the cluster's folder."""
        found, folder = [], folder or self.home
        entries, ends = await self.site.mount.entries_after(folder, b"", 100_000, b"")
        assert ends
        for entry in (one for one in entries if not one.name.startswith((b".dfs-s3", CONFIG_NAME))):
            path = above + ((self.key and self.key.names.decrypt(entry.name)) or entry.name)
            found.append((path, folder, entry.attributes))
            if entry.attributes.mode & 0o040000:
                found += await self.entries(entry.attributes.inode, path + b"/")
        return found

    async def read(self, inode: int) -> bytes:
        file, data = await self.site.mount.open_file(inode, ROOT, write=False), b""
        while piece := await file.read(len(data), 1 << 20):
            data += piece
        await file.close()
        return data

    async def tree(self, folder: int = 0) -> dict[bytes, bytes | None]:
        return {
            path: None if found.mode & 0o040000 else self.plain(await self.read(found.inode))
            for path, _, found in await self.entries(folder)
        }

    async def files(self) -> dict[str, bytes]:
        return {
            path.decode(): data for path, data in (await self.tree()).items() if data is not None
        }


async def two_devices(drives: Drives, files: dict[str, bytes], flavour="ext4"):
    one, two = await drives.device(), await drives.device(flavour)
    for path, data in files.items():
        one.write(path, data)
    await in_turn(one, two)
    assert two.files() == files == await drives.files()
    return one, two


async def in_turn(*devices: Device) -> None:
    for device in devices:
        await device.sync()


async def decide(device: Device, decision) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: device.run(once=False))
        await device.env.clock.sleep(2)
        decision(device.engine)
        await device.env.clock.sleep(2)
        nursery.cancel_scope.cancel()


def with_drives(
    directory: Path, work: Callable[[Drives], Awaitable[None]], chunkservers: int = 1, **how
) -> None:
    """Run a test on a new cluster."""

    async def main(site: Site) -> None:
        home = await site.mount.lookup(site.mount.root_inode, b"ann")
        async with trio.open_nursery() as nursery:
            drives = Drives(site, nursery, home.inode)
            try:
                await work(drives)
            finally:
                nursery.cancel_scope.cancel()
                made.extend(drives.devices)

    made = list[Device]()
    try:
        on_site(directory, main, masters=1, chunkservers=chunkservers, **how)
    finally:
        for device in made:
            device.database.close()


def on_drives(test):
    """Run an async test with a `Drives` as its first argument."""

    def run(tmp_path):
        with_drives(tmp_path, test)

    return run


def plain(files: dict[str, bytes]) -> dict[str, bytes]:
    return {re.sub(r", \d{4}-\d\d-\d\d", "", path): data for path, data in files.items()}


def reasons(status) -> dict[str, str]:
    return {one.path.decode(): one.reason for one in status.unsynced}


async def chmod(drives: Drives, path: str, mode: int) -> None:
    await drives.site.mount.perform(
        SetAttributes((await drives.attributes(path)).inode, ROOT, mode=mode)
    )
    await drives.site.mount.commit()
