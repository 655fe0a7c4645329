"""Who gets a connection with a credential, and what it may send."""

from master.state import credentials
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_credentials import limited_client, make_credential, make_volume


def test_a_session_belongs_to_its_credential(tmp_path):
    async def scenario(cluster):
        async with cluster.client() as admin:
            volume = await make_volume(admin, b"acme")
            made = await make_credential(cluster, admin, "build", volume)
            async with limited_client(cluster, "build") as client:
                assert client.root_inode == volume
                assert credentials.of_session(cluster.leading().tables, client.session) == made
                await write_file(client, b"a", b"small")
                assert await read_file(client, b"a") == b"small"

    simulate(tmp_path, scenario)
