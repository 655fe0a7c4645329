"""Erasing packed data at a source and at its mirror."""

from dfs.client import classes, snapshots
from dfs.messages.mirror import PauseMirror
from tests.mirror.rules.common import mirrored
from tests.mirror.sites import play
from tests.support.scenarios import content
from tests.support.sim_packs import Packs
from tests.support.sim_recovery import make_dump


def test_compact_names_a_paused_mirror_and_both_sites_erase_a_tail(tmp_path, expected_logs):
    expected_logs("")

    async def scene(sites):
        await mirrored(sites)
        async with sites.a.client() as at_source, sites.b.client() as at_mirror:
            source = Packs(sites.a.cluster, at_source, {})
            mirror = Packs(sites.b.cluster, at_mirror, {})
            await source.write(b"f", content(1, 300_000), sync=True)
            await sites.until_current()
            for site in (source, mirror):
                await site.apply()
            packed_bytes = (await source.use()).plain_bytes
            await sites.b.ask(PauseMirror(True))
            await source.truncate(b"f", 70_000)
            assert "mirror" in " ".join((await classes.compact(at_source, [0])).keepers)
            assert (await source.use()).plain_bytes == packed_bytes
            await sites.b.ask(PauseMirror(False))
            await sites.until_current()
            await make_dump(sites.a.cluster)  # the last one holds the marks of its time
            await source.write(b"next round", b"")
            await at_source.commit()
            await sites.until_current()
            await sites.clock.sleep(5)
            for site in (source, mirror):
                for snapshot in (await snapshots.listed(site.client)).snapshots:
                    await snapshots.remove(site.client, snapshot)
                left = await classes.compact(site.client, [0])
                assert (await site.use()).plain_bytes == packed_bytes - 230_000, left.keepers
            await source.overwrite(b"f", 200_000, b"grown again")
        await sites.must_be_equal()

    play(tmp_path, scene)
