"""`dfs key`: shows which of the cluster's keys each process uses, so that a key can be replaced.

Masters and chunkservers are asked directly. They report the keys of the clients that are connected
to them. The exit code is 4 when some servers could not be asked, and 3 when none could.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import click
import msgspec
import trio

from dfs import config
from dfs.cli import output
from dfs.cli.exits import exit_for_answers
from dfs.cli.target import Target, each_shard_options
from dfs.client.masters.direct_queries import (
    cluster_view,
    converse,
    endpoint_of,
)
from dfs.config.key_file import refuse_credential
from dfs.errors import Failure, printable
from dfs.messages.cluster import ClusterStatus
from dfs.net.rpc import Connection, Endpoint
from dfs.net.rpc.key_report import GetKeys, Keys
from dfs.runtime import Env
from dfs.runtime.real import RealEnv

ASK_TIMEOUT_S = 5.0
SERVERS = ("master", "chunkserver")


@dataclass(frozen=True)
class ServerKeys:
    """The keys that a server reported. None if it could not be asked; `problem` says why.

    With keys, `problem` says why the server has not taken its changed key file.
    """

    role: str
    id: int
    address: str
    keys: Keys | None
    problem: str = ""


@click.group("key")
def command() -> None:
    """The cluster's keys: who uses which. docs/operate/security.md says how to replace one."""


@command.command("list")
@each_shard_options
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
def list_command(target: Target, as_json: bool) -> int:
    """Show by fingerprint which key each process proves, and which each server accepts."""
    timeout_s = min(ASK_TIMEOUT_S, target.timeout_s)
    settings = target.settings()
    refuse_credential(settings.key_file, "this command")
    replies = trio.run(ask_everybody, RealEnv("cli"), settings, timeout_s)
    output.result([_as_dict(each) for each in replies], report(replies), as_json)
    for each in replies:
        if each.problem:
            output.complain(f"{each.role} {each.id} at {each.address}: {each.problem}")
    return exit_for_answers(sum(each.keys is None for each in replies), len(replies))


async def ask_everybody(env: Env, settings: config.Client, timeout_s: float) -> list[ServerKeys]:
    """Ask all known masters and chunkservers at the same time. Raises Failure."""
    servers = _servers(await cluster_view(env, settings, timeout_s))
    endpoint = endpoint_of(env, settings)
    replies: dict[tuple[str, int], ServerKeys] = {}

    async def ask(role: str, id: int, address: str) -> None:
        replies[role, id] = await _ask(endpoint, timeout_s, ServerKeys(role, id, address, None))

    async with trio.open_nursery() as nursery:
        for server in servers:
            nursery.start_soon(ask, *server)
    return [replies[role, id] for role, id, _ in servers]


def _servers(view: ClusterStatus) -> list[tuple[str, int, str]]:
    masters = sorted((master.id, master.address) for master in view.masters)
    chunkservers = sorted((server.id, server.address) for server in view.servers)
    both = zip(SERVERS, (masters, chunkservers), strict=True)
    return [(role, id, address) for role, found in both for id, address in found]


async def _ask(endpoint: Endpoint, timeout_s: float, asked: ServerKeys) -> ServerKeys:
    async def talk(connection: Connection) -> ServerKeys:
        keys = (await connection.call(GetKeys(), timeout_s=timeout_s)).message
        return replace(asked, keys=keys, problem=keys.problem)

    try:
        return await converse(endpoint, asked.address, talk, is_master=False)
    except Failure as failure:
        return replace(asked, problem=failure.message)


def _as_dict(reply: ServerKeys) -> dict[str, object]:
    keys = reply.keys
    return {
        "role": reply.role,
        "id": reply.id,
        "address": reply.address,
        "problem": reply.problem,
        "proves": keys.accepted[0] if keys else None,
        "accepts": keys.accepted if keys else None,
        "connections": [msgspec.structs.asdict(each) for each in keys.connections] if keys else [],
    }


def report(replies: Sequence[ServerKeys]) -> list[str]:
    """Return a line for each server, and one for all clients of a machine with the same key."""
    rows = [["process", "address", "proves", "accepts"]]
    clients: set[tuple[str, str]] = set()
    for each in replies:
        accepted = each.keys.accepted if each.keys else ("?",)
        name = f"{each.role} {each.id}"
        rows.append([name, printable(each.address), accepted[0], " ".join(accepted)])
        for one in each.keys.connections if each.keys else ():
            if one.role == "client":
                clients.add((one.address.rpartition(":")[0], one.key))
    rows += [["clients", host, key, ""] for host, key in sorted(clients)]
    return output.table(rows)
