"""Two volumes on a simulated cluster, and cases that name the rules without which they fail."""

import errno
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.client import Client
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Create, Keep, MakeDirectory, Unlink
from tests.conftest import EVEN_BUGS
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.taps import Taps
from tests.support.raw_session import RawSession
from tests.support.scenarios import content, simulate
from tests.support.sim_credentials import limited_client, make_credential, make_volume

LARGE = content(1, 70_000)
Edit = tuple[Callable[..., object], str, str]


class Rig:
    """The volumes are /ours and /theirs. `secret` is the file /theirs/secret, which has a chunk.

    It is also the `Operator` of `dfs.admin`, whose `client` has the cluster key.
    """

    caller = ROOT
    ours: int
    theirs: int
    secret: int

    def __init__(
        self, cluster: SimCluster, client: Client, nursery: trio.Nursery, stack: AsyncExitStack
    ):
        self.cluster, self.client, self.nursery, self._stack = cluster, client, nursery, stack
        self.tree = Tree(client, ROOT)
        self.clock = cluster.world.clock
        self._count = 0

    @property
    def tables(self):
        return self.cluster.leading().tables

    @property
    def leases(self):
        return self.cluster.leadership().leases

    async def _credential(self, volume: int, rights: dict[str, Any]) -> str:
        self._count += 1
        name = f"tenant-{self._count}"
        await make_credential(self.cluster, self.client, name, volume or self.ours, **rights)
        return name

    async def honest(self, volume: int = 0, **rights: Any) -> Client:
        name = await self._credential(volume, rights)
        return await self._stack.enter_async_context(limited_client(self.cluster, name))

    async def raw(self, volume: int = 0, **rights: Any) -> RawSession:
        session = RawSession(self.cluster, await self._credential(volume, rights), self.nursery)
        await session.open()
        self.nursery.start_soon(session.keep_alive)
        return session

    async def fail_over(self) -> None:
        self.cluster.world.crash(self.cluster.leader())
        await self.cluster.until_leader()


async def put(
    client: Client,
    parent: int,
    name: bytes,
    data: bytes = b"x",
    mode: int = 0o644,
    caller: Credentials = ROOT,
) -> int:
    file = await client.create_file(Create(parent, name, mode, False, caller))
    try:
        await file.write(0, data)
        await file.sync()
    finally:
        await file.close()
    return file.inode


async def get(client: Client, path: bytes) -> bytes:
    found = await Tree(client, ROOT).find(path)
    file = await client.open_file(found.inode, ROOT, write=False)
    try:
        return bytes(await file.read(0, found.size_bytes))
    finally:
        await file.close()


async def mkdir(client: Client, parent: int, name: bytes, mode: int = 0o777) -> int:
    return (await client.perform(MakeDirectory(parent, name, mode, ROOT))).inode


async def discard(client: Client, parent: int, name: bytes) -> None:
    """Put a file into the trash."""
    await client.perform(Unlink(parent, name, ROOT, keep=Keep.ALONE))
    await client.commit()


async def outcome(work: Awaitable[object]) -> str:
    """Return "ok", the name of the errno, or the code of another failure."""
    try:
        await work
    except Failure as failure:
        return errno.errorcode[failure.errno] if failure.code.name == "ERRNO" else failure.code.name
    return "ok"


def play(directory: Path, scenario, masters: int = 1, knobs: Knobs | None = None) -> None:
    async def main(cluster: SimCluster) -> None:
        async with cluster.client("admin") as admin, trio.open_nursery() as nursery:
            async with AsyncExitStack() as stack:
                rig = Rig(cluster, admin, nursery, stack)
                rig.ours = await make_volume(admin, b"ours")
                rig.theirs = await make_volume(admin, b"theirs")
                await cluster.until_registered(admin, 3)
                rig.secret = await put(admin, rig.theirs, b"secret", LARGE, 0o666)
                await scenario(rig)
            nursery.cancel_scope.cancel()
        cluster.check_invariants()

    simulate(directory, main, masters=masters, knobs=knobs)


def with_mutants(edits: tuple[Edit, ...]):
    mutants = [
        pytest.param(edit, id=f"mutant-{number}-{edit[0].__name__}", marks=pytest.mark.long)
        for number, edit in enumerate(edits)
    ]
    return pytest.mark.parametrize("edit", [pytest.param(None, id="holds"), *mutants])


def assert_edits_fit(edits: tuple[Edit, ...]) -> None:
    """Mutants are long tests. This lets the usual ones notice an edit that no longer applies."""
    for edit in edits:
        with Taps() as taps:
            taps.edit(*edit)


def case(
    *edits: Edit, logs: str = "", constants: tuple[Any, ...] = (), play: Any = play, **options: Any
):
    """Make a scenario a test, and a long one for each edit of the source that must make it fail.

    `constants` are module, name and value of limits that are lowered for it. `play` runs it.
    """

    def decorate(scenario: Callable[[Rig], Awaitable[None]]):
        @with_mutants(edits)
        def test(edit: Edit | None, tmp_path, expected_logs, monkeypatch) -> None:
            for constant in constants:
                monkeypatch.setattr(*constant)
            if edit is None:
                assert_edits_fit(edits)
                if logs:
                    expected_logs(logs)
                play(tmp_path, scenario, **options)
                return
            expected_logs(EVEN_BUGS)
            with Taps() as taps:
                taps.edit(*edit)
                with pytest.RaisesGroup(
                    AssertionError, flatten_subgroups=True, allow_unwrapped=True
                ):
                    play(tmp_path, scenario, **options)

        return test

    return decorate
