"""The findings about how the servers are set up: their keys, addresses and machines.

Masters report their `Setup` themselves, and the leader reports those of the live chunkservers.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from dfs.admin.chunkservers import count_machines, in_use
from dfs.admin.formatting import counted, too_few_machines
from dfs.admin.health.findings import Finding, State
from dfs.client.masters.direct_queries import Answer, is_member, leader_among
from dfs.daemon.setup_report import names_loopback
from dfs.messages.cluster import ClusterStatus, ServerStatus, Setup


class _Server(NamedTuple):
    name: str
    address: str  # where it is registered
    setup: Setup

    @property
    def is_confined(self) -> bool:
        """Whether only its own machine can connect to it."""
        return bool(self.setup.loopback) or names_loopback(self.address)


def of_servers(answers: Sequence[Answer], view: ClusterStatus) -> Iterator[Finding]:
    """Report what keeps servers apart, or will after their next start."""
    setups = {a.status.master: a.status.setup for a in answers if _is_of(a, view) and a.status}
    found = [(f"master {m.id}", m.address, setups.get(m.id)) for m in view.masters]
    found += [(f"chunkserver {s.id}", s.address, s.setup) for s in view.servers]
    servers = [_Server(f"{who} at {at}", at, setup) for who, at, setup in found if setup]
    yield from _keys(servers)
    yield from _addresses(servers)
    leader = leader_among(answers)
    yield from _machines(view, in_use(view, leader.repair if leader else None))


def _is_of(answer: Answer, view: ClusterStatus) -> bool:
    return answer.status is not None and is_member(answer.status, view)


def _keys(servers: Sequence[_Server]) -> Iterator[Finding]:
    provers = {server.setup.keys[0]: server for server in servers if server.setup.keys}
    for server in servers:
        if server.setup.key_problem:
            text = f"{server.name}: {server.setup.key_problem}; it has kept its keys, but would not"
            yield Finding(State.DEGRADED, "KEY_FILE", f"{text} after a restart", server.name)
        for key, prover in provers.items():
            if key not in server.setup.keys:
                text = f"{server.name} does not accept the key of {prover.name}: see `dfs key list`"
                yield Finding(State.DEGRADED, "KEYS_DIFFER", text, server.name)


def _addresses(servers: Sequence[_Server]) -> Iterator[Finding]:
    """A whole cluster on one machine may use loopback addresses."""
    is_spread = not all(server.is_confined for server in servers)
    for server in servers:
        if server.is_confined and (is_spread or not names_loopback(server.address)):
            text = f"{server.name}: that is a loopback address on its machine, so no other machine "
            text += "can connect to it; put the machine's IP address into `listen`"
            yield Finding(State.DEGRADED if is_spread else State.SAFE, "LOOPBACK", text)


def _machines(view: ClusterStatus, used: Sequence[ServerStatus]) -> Iterator[Finding]:
    """Only notes: servers behind one address may be on different machines all the same."""
    by_host: dict[str, list[ServerStatus]] = {}
    for server in used:
        if server.setup and not server.setup.loopback and not names_loopback(server.address):
            by_host.setdefault(server.address.rpartition(":")[0], []).append(server)
    for host, servers in by_host.items():
        if count_machines(servers) > 1:
            text = f"the {len(servers)} chunkservers at {host} may get several copies of a chunk: "
            yield Finding(State.SAFE, "SHARED_MACHINE", text + "give them all the same `machine`")
    if too_few_machines([server.machine for server in used], view.min_copies):
        return  # CANNOT_WRITE says so
    if (machines := count_machines(used)) < min(view.copies, len(used)):
        text = f"{view.copies} copies need as many machines, and the chunkservers name "
        text += f"{counted(machines, 'machine')}: add one, or correct their `machine`"
        yield Finding(State.SAFE, "FEW_MACHINES", text)
