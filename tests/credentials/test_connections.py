"""Who gets a connection with a credential, and what it may send."""

import errno

import pytest
import trio

from chunkserver.server import ChunkServer
from dfs.config.key_file import Keyring, credential_line
from dfs.errors import Failure
from dfs.messages import roles
from dfs.messages.audit import Event, RecordEvents
from dfs.messages.chunks import FindReplica, ListReplicas
from dfs.messages.cluster import GetClusterStatus, ServerMode, SetServerMode
from dfs.messages.credentials import (
    ADMISSION_S,
    GetAdmissions,
    ListCredentials,
    RateLimits,
    Role,
)
from dfs.messages.locks import InheritLocks
from dfs.messages.metadata import CloseSession, GetChunks, OpenSession, RegisterOpens
from dfs.messages.recovery import FindDump
from dfs.messages.scrubbing import GetScrubStatus
from dfs.messages.snapshots import RemoveSnapshot
from dfs.mirror import process
from dfs.net.rpc import Endpoint, auth, credential_proofs, handshake
from dfs.net.rpc.admission import check_connections, limited_connections
from dfs.rules.levels import OURS
from master.credentials.admission import MasterAdmission
from master.state.volumes import credentials
from tests.credentials.tenant import fails_with, play, refusal, send
from tests.simulation.world.network import SimStream
from tests.support.sim_credentials import limited_client, limited_config
from tests.support.sim_snapshots import take

SERVER = "chunkserver-1:7000"


@fails_with((auth.Acceptor._mac_in, "if not credential_proofs", "if False and credential_proofs"))
def test_neither_a_wrong_secret_nor_a_dump_opens_anything(tmp_path, expected_logs, monkeypatch):
    expected_logs("refused rogue")

    async def scenario(t):
        stored = credentials.find(t.cluster.leading().tables, "build").verifier
        for address in ("", SERVER):
            for name in ("build", "nobody"):
                wrong = credential_line(name, bytes(32))
                await refusal(t.dial(address, secret=wrong), f"'{name}' is unknown")
                with monkeypatch.context() as patch:
                    patch.setattr(credential_proofs, "shared_key", lambda _: stored.shared_key)
                    await refusal(t.dial(address, secret=wrong), "is unknown")

    play(tmp_path, scenario)


@fails_with((handshake.admit, "is_private=acceptor.encrypts", "is_private=True"))
def test_between_machines_a_credential_needs_tls(tmp_path, expected_logs, monkeypatch):
    expected_logs("refused rogue|cannot encrypt")  # the servers' own connections are patched, too

    async def scenario(t):
        with monkeypatch.context() as patch:
            patch.setattr(SimStream, "is_loopback", False)
            connection = await t.dial()
            assert connection.is_encrypted
            assert (await send(connection, OpenSession("a", OURS))).credential == t.credential
            patch.setattr(Endpoint, "encrypts", lambda *_: False)
            await refusal(t.dial(), "needs an encrypted connection")

    play(tmp_path, scenario)


@fails_with(
    (handshake.admit, 'identity = Identity("client", 0, "", identity.shard)', "pass"),
    (roles.check_allowed, "kind not in ALLOWED[credential.role]", "False"),
)
def test_each_role_gets_only_its_requests_whatever_it_claims_to_be(tmp_path):
    async def scenario(t):
        await t.another("watch", role=Role.MONITOR)
        await t.another("ops", role=Role.OPERATOR)
        for name in ("build", "watch", "ops"):
            master, server = await t.dial(name=name), await t.dial(SERVER, name)
            forged = RecordEvents(b"12345678", "web", (Event(7, "download"),))
            for message in (
                FindDump("", True),
                ListCredentials(),
                RemoveSnapshot(1),
                GetAdmissions(1, {}),
                forged,
            ):
                failure = await refusal(send(master, message), f"the credential '{name}'")
                assert failure.errno == errno.EACCES
            for message in (ListReplicas(0, 10), FindReplica(1, 1, 0)):
                await refusal(send(server, message), "needs the cluster key")
        inbound = limited_connections(t.cluster.leading()._shared.endpoint)
        assert {connection.peer.role for connection, _ in inbound} == {"client"}
        await refusal(t.client.cluster_call(GetClusterStatus()), "needs the role monitor")
        back = SetServerMode(1, ServerMode.IN_SERVICE)
        async with limited_client(t.cluster, "watch") as monitor:
            assert len((await monitor.cluster_call(GetClusterStatus())).servers) == 3
            assert (await send(await t.dial(SERVER, "watch"), GetScrubStatus())).server == 1
            await refusal(monitor.cluster_call(back), "needs the role operator")
            for message in (GetChunks(1, 0, 1), RegisterOpens(monitor.session, (1,))):
                await refusal(monitor.cluster_call(message), "needs a volume's credential")
        async with limited_client(t.cluster, "ops") as operator:
            await operator.cluster_call(back)
            assert (await take(operator, b"nightly")).name == b"nightly"

    play(tmp_path, scenario)


@fails_with((MasterAdmission._answer_now, "self._check_sessions(credential, message)", "pass"))
def test_a_session_belongs_to_its_credential(tmp_path):
    async def scenario(t):
        await t.another("other")
        master = await t.dial(name="other")
        own = (await send(master, OpenSession("other", OURS))).session
        for session in (t.admin.session, t.client.session):
            for message in (
                CloseSession(session),
                RegisterOpens(session, ()),
                InheritLocks(own, session, ()),
            ):
                await refusal(send(master, message), f"{session:#x} is not known")
        await send(master, CloseSession(own))
        tables = t.cluster.leading().tables
        assert list(credentials.sessions(tables)) == [(t.client.session, t.credential)]

    play(tmp_path, scenario)


@fails_with((check_connections, "record.limits.connections", "99"))
def test_connections_and_sessions_are_bounded(tmp_path, expected_logs):
    expected_logs("too many connections")

    async def scenario(t):
        await t.another("few", limits=RateLimits(connections=1))
        for address in (SERVER, ""):
            connection = await t.dial(address, "few")
            assert (await refusal(t.dial(address, "few"), "too many connections")).retryable
        for _ in range(2):
            await send(connection, OpenSession("few", OURS))
        await refusal(send(connection, OpenSession("few", OURS)), "has 2 sessions")

    play(tmp_path, scenario)


def test_servers_and_services_do_not_start_with_a_credential(tmp_path):
    async def scenario(t):
        env, config = t.cluster.world.env("wrong"), limited_config(t.cluster, "build")
        with pytest.raises(Failure, match="a chunkserver needs a cluster key"):
            ChunkServer(env, t.cluster._chunkserver_config(1), Keyring.load(config.key_file))
        wanted = process.Wanted("wrong:1", "other:1", b"the key of the link")
        await refusal(process.run(env, config, wanted, trio.Event()), "needs the cluster key")

    play(tmp_path, scenario)


def test_a_new_connection_does_not_begin_on_a_lease_that_is_about_to_end(tmp_path):
    async def scenario(t):
        await t.another("watch", role=Role.MONITOR)
        (await t.dial(SERVER, "watch")).close()
        await t.clock.sleep(ADMISSION_S - 0.1)
        server = await t.dial(SERVER, "watch")
        until = t.clock.monotonic() + 0.2
        while t.clock.monotonic() < until:
            assert (await send(server, GetScrubStatus())).server == 1

    play(tmp_path, scenario)


def test_a_process_keeps_its_credential_and_refuses_a_damaged_one(tmp_path, expected_logs):
    expected_logs("needs a restart", required=True)
    path, line = tmp_path / "key", credential_line("build", bytes(32))
    path.write_bytes(line + b"\r\n")
    keyring = Keyring.load(str(path))
    path.write_bytes(credential_line("another", bytes(32)))
    keyring.refresh()
    assert keyring.keys == (line,)
    path.write_bytes(line[:-5])
    with pytest.raises(Failure, match="its credential is damaged"):
        Keyring.load(str(path))
