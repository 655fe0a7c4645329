"""A mirror has the volume credentials of its source."""

from dfs.messages.credentials import RevokeCredential, Role
from dfs.messages.mirror import Promote
from dfs.messages.volumes import SetVolume, VolumeStep
from master.state.volumes import credentials, volume_rows
from tests.mirror.sites import play
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_credentials import key_file, limited_client, make_credential, make_volume

DATA = content(1, 70_000)


def test_tenants_move_to_the_mirror_and_revoked_ones_stay_out(tmp_path, expected_logs):
    expected_logs("link|promot|mirror|session .* ended")

    async def scene(s):
        def active():
            return [one.credential.name for one in credentials.records(s.b.tables) if one.is_active]

        async with s.a.client() as admin:
            volume = await make_volume(admin, b"acme")
            for name in ("build", "lost", "stolen"):
                await make_credential(s.a.cluster, admin, name, volume)
            await make_credential(s.a.cluster, admin, "ops", role=Role.OPERATOR)
        async with limited_client(s.a.cluster, "build") as client:
            await write_file(client, b"file", DATA, sync=True)
        await s.b.follow()
        await s.until(lambda: active() == ["build", "lost", "stolen"], 30)
        assert volume_rows.find(s.b.tables, volume).retained_max is None
        await s.a.ask(SetVolume(volume, VolumeStep.BEGIN, 1 << 30))
        await s.until(lambda: volume_rows.find(s.b.tables, volume).retained_max == 1 << 30, 30)
        await s.b.ask(RevokeCredential("lost"))
        await s.a.ask(RevokeCredential("stolen"))
        await s.until(lambda: active() == ["build"], 30)

        key_file(s.b.cluster, "build").write_bytes(key_file(s.a.cluster, "build").read_bytes())
        async with limited_client(s.b.cluster, "build") as client:
            assert await read_file(client, b"file") == DATA
        s.cut_link()
        await s.b.ask(Promote(force=True))
        async with limited_client(s.b.cluster, "build") as client:
            await write_file(client, b"later", DATA, sync=True)

    play(tmp_path, scene)
