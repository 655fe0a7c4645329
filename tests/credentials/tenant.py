"""A simulated cluster with one volume, and raw connections of a client that ignores the rules."""

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.client import Client
from dfs.config import Rpc
from dfs.errors import Failure
from dfs.messages.credentials import Credential
from dfs.net.rpc import Connection, Endpoint, Identity, connect
from tests.conftest import EVEN_BUGS
from tests.simulation.cluster import SimCluster
from tests.simulation.taps import Taps
from tests.support.scenarios import simulate
from tests.support.sim_credentials import key_file, limited_client, make_credential, make_volume
from tests.volumes.rig import Edit, assert_edits_fit, with_mutants


@dataclass
class Tenant:
    """`client` has the credential "build" of the volume /acme, and `admin` the cluster key."""

    cluster: SimCluster
    admin: Client
    client: Client
    credential: Credential
    nursery: trio.Nursery

    @property
    def clock(self):
        return self.cluster.world.clock

    async def another(self, name: str, **rights: Any) -> Credential:
        volume = 0 if "role" in rights else self.credential.volume
        return await make_credential(self.cluster, self.admin, name, volume, **rights)

    async def dial(
        self, address: str = "", name: str = "build", secret: bytes = b"", **options: Any
    ) -> Connection:
        """Connect to a server, by default to the leader."""
        secret = secret or key_file(self.cluster, name).read_bytes()
        endpoint = Endpoint(
            self.cluster.world.env("rogue"), secret, Identity("client", 0, ""), Rpc()
        )
        object.__setattr__(endpoint, "identity", Identity("chunkserver", 2, "chunkserver-2:7000"))
        address = address or f"{self.cluster.leader()}:7000"
        return await connect(endpoint, address, self.nursery, **options)


def play(
    directory: Path, scenario: Callable[[Tenant], Awaitable[None]], masters: int = 1, **rights: Any
) -> None:
    async def main(cluster: SimCluster) -> None:
        async with cluster.client("admin") as admin, trio.open_nursery() as nursery:
            volume = await make_volume(admin, b"acme")
            await cluster.until_registered(admin, 3)
            credential = await make_credential(cluster, admin, "build", volume, **rights)
            async with limited_client(cluster, "build", hard=True) as client:
                await scenario(Tenant(cluster, admin, client, credential, nursery))
            nursery.cancel_scope.cancel()

    simulate(directory, main, masters=masters)


async def send(connection: Connection, message: Any, *payload: bytes) -> Any:
    return (await connection.call(message, payload, timeout_s=5)).message


async def refusal(work: Awaitable[Any], text: str) -> Failure:
    with pytest.raises(Failure, match=text) as caught:
        await work
    return caught.value


def fails_with(*edits: Edit):
    """Add a long case for each edit of the source that must make the test fail."""

    def decorate(original: Callable[..., None]):
        @with_mutants(edits)
        def test(edit: Edit | None, request, expected_logs) -> None:
            fixtures = list(map(request.getfixturevalue, inspect.signature(original).parameters))
            if edit is None:
                assert_edits_fit(edits)
                original(*fixtures)
                return
            expected_logs(EVEN_BUGS)
            noticed = pytest.RaisesExc((AssertionError, pytest.fail.Exception))
            with Taps() as taps:
                taps.edit(*edit)
                with pytest.RaisesGroup(noticed, flatten_subgroups=True, allow_unwrapped=True):
                    original(*fixtures)

        return test

    return decorate
