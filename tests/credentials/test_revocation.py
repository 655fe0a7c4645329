"""A revoked credential gets nothing any more, whatever happens to the servers."""

import pytest

from chunkserver.access.admission import ChunkserverAdmission
from dfs.messages.chunks import ReadChunk
from dfs.messages.common import ROOT
from dfs.messages.credentials import ResumeCredential, RevokeCredential
from dfs.messages.metadata import StatFs
from master.credentials.service import CredentialService
from master.state.volumes import credentials
from master.state.volumes.credential_commands import suspend_all
from tests.credentials.tenant import fails_with, play, refusal, send
from tests.support import sim_recovery
from tests.support.scenarios import content, read_file, simulate, write_file
from tests.support.sim_credentials import key_file, limited_client, make_credential, make_volume

DATA = content(1, 70_000)


@pytest.mark.parametrize("fault", ["restart", "failover"])
def test_revocation_is_enforced_within_ten_seconds(tmp_path, expected_logs, fault):
    revoke_during(fault, tmp_path, expected_logs)


@fails_with(
    (ChunkserverAdmission._is_valid, "return self", "return True or self"),
    (CredentialService._revoke, "max(0.0, left_s)", "0"),
    (CredentialService.end_revoked, "self._leases.drop(session)", "pass"),
)
def test_a_server_that_is_cut_off_enforces_it_too(tmp_path, expected_logs):
    revoke_during("cut off", tmp_path, expected_logs)


def revoke_during(fault, tmp_path, expected_logs):
    expected_logs("revoked|session|chunkserver|master|build: ")

    async def scenario(t):
        world = t.cluster.world
        inode = await write_file(t.client, b"file", DATA, sync=True)
        (chunk,) = (await t.client.chunk_map(inode, 0, 1)).chunks
        read = ReadChunk(chunk.handle, chunk.version, 0, 10, None, chunk.token)
        servers = [await t.dial(replica.address) for replica in chunk.replicas]
        master = await t.dial()
        file = await t.client.open_file(inode, ROOT, write=True)
        await file.write(0, b"unsent")
        for server in servers:
            await send(server, read)

        async def crash_soon(node):
            await t.clock.sleep(0.1)
            world.crash(node)
            world.restart(node)

        if fault == "cut off":
            for number in t.cluster.masters:
                world.partition("chunkserver-1", f"master-{number}")
        else:
            t.nursery.start_soon(
                crash_soon, "chunkserver-1" if fault == "restart" else t.cluster.leader()
            )
        began = t.clock.monotonic()
        await t.admin.cluster_call(RevokeCredential("build"), may_last=True)
        assert t.clock.monotonic() - began < 10
        for server in servers:
            await refusal(send(server, read), "connection|cannot be confirmed")
            await refusal(t.dial(server.peer.address), "was revoked|cannot be confirmed")
        await refusal(send(master, StatFs()), "connection")
        assert not list(credentials.sessions(t.cluster.leading().tables))
        await refusal(file.sync(), "session")
        await refusal(t.client.lookup(t.client.root_inode, b"file"), "'build' was revoked")

    play(tmp_path, scenario, masters=3)


def test_a_revoked_name_can_be_used_again_but_not_its_secret(tmp_path, expected_logs):
    expected_logs("refused rogue")

    async def scenario(t):
        await t.another("old")
        secret = key_file(t.cluster, "old").read_bytes()
        await refusal(t.another("old"), "exists")
        await t.admin.cluster_call(RevokeCredential("old"), may_last=True)
        await refusal(t.admin.cluster_call(ResumeCredential("old")), "revoked for good")
        await t.another("old")
        await t.dial(name="old")
        await refusal(t.dial(secret=secret), "another secret")

    play(tmp_path, scenario)


@fails_with((suspend_all, "if record.is_active", "if False"))
def test_a_recovery_suspends_all_credentials(tmp_path, expected_logs):
    sim_recovery.the_noise_of_lost_masters(expected_logs)
    expected_logs("is suspended")
    expected_logs("credential broken.* is damaged", required=True)

    async def scenario(cluster):
        async def read():
            async with limited_client(cluster, "build") as client:
                return await read_file(client, b"file")

        async with cluster.client() as admin:
            await make_credential(cluster, admin, "build", await make_volume(admin, b"acme"))
        async with limited_client(cluster, "build") as client:
            await write_file(client, b"file", DATA, sync=True)
            cluster.leading().tables.put("settings", b"credential broken", b"\x01junk")
            dump = await sim_recovery.make_dump(cluster)
        await sim_recovery.lose_masters(cluster, 1, disks=True)
        await sim_recovery.load(cluster, 1, dump)
        assert not list(credentials.sessions(cluster.leading().tables))
        await refusal(read(), "dfs credential resume")
        async with cluster.client() as admin:
            await sim_recovery.until_reported(cluster, admin, 3)
            await admin.cluster_call(ResumeCredential("build"))
        assert await read() == DATA

    simulate(tmp_path, scenario, masters=1)
