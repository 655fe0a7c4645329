"""A mirror follows a rewind, refuses its own, and can make one once it is promoted."""

from dfs.messages.mirror import Demote, Promote
from tests.mirror.sites import play
from tests.rewind.desk import Desk
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, outcome


def test_both_sites_get_the_good_files_back(tmp_path, expected_logs):
    expected_logs("promoted|demoted|mirror|session")

    async def spoil(sites, desk):
        await desk.write("a", b"noise")
        await desk.move("a", "a.locked")
        await desk.client.commit()
        await sites.until_current()

    async def scene(sites):
        await sites.b.follow()
        await sites.until_current()
        async with sites.a.client() as client:
            desk = Desk(client, top="")
            await desk.write("a", LARGE)
            await take(client, b"good")
            await spoil(sites, desk)
            await desk.rewind("good")
            await sites.must_be_equal()
            await spoil(sites, desk)
        assert len(sites.b.snapshot_names()) == 1
        async with sites.b.client() as client:
            assert await outcome(Desk(client, top="").rewind("good")) == "EROFS"
        await sites.a.ask(Demote())
        await sites.until(lambda: sites.b.site.landed.is_last)
        await sites.b.ask(Promote())
        async with sites.b.client() as client:
            await Desk(client, top="").rewind("good")
            assert await Desk(client, top="").contents() == {"a": LARGE}

    play(tmp_path, scene)
