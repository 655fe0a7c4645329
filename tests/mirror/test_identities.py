"""A file has the same identity at both sites, so its links and comments work at either."""

from dfs.client import snapshots, versions
from dfs.files.identities import IdentityFinder
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Promote
from dfs.messages.operations import Rename
from tests.mirror.sites import play, write


async def save(site, data, name=b"a"):
    async with site.client() as client:
        inode, top = await write(client, b"/a.tmp", data), client.root_inode
        await client.perform(Rename(top, b"a.tmp", top, name, 0, ROOT))
    return inode


def test_an_identity_follows_saves_through_a_switch_over(tmp_path, expected_logs):
    expected_logs("")

    async def scene(sites):
        async def must_hold(inode):
            await sites.must_be_equal()
            for site in (sites.a, sites.b):
                async with site.client() as client:
                    assert await IdentityFinder(client).holder_of(identity) == inode

        first = await save(sites.a, b"first")
        async with sites.a.client() as client:
            identity = await IdentityFinder(client).assign(first, client.root_inode)
        await sites.b.follow()
        await must_hold(first)
        await must_hold(await save(sites.a, b"second"))
        await sites.a.ask(Demote())
        await sites.until(lambda: sites.b.site.landed.is_last)
        await sites.b.ask(Promote())
        await must_hold(await save(sites.b, b"third"))

        # Only the site that has seen a rename and a save connects the names. Nothing is lost.
        async with sites.b.client() as client:
            await snapshots.create(client, b"before")
            await client.perform(Rename(client.root_inode, b"a", client.root_inode, b"b", 0, ROOT))
        await must_hold(await save(sites.b, b"the fourth", b"b"))
        for site, path in ((sites.b, b"/b"), (sites.a, b"/a")):
            async with site.client() as client:
                (frozen,) = await versions.in_snapshots(client, ROOT, path)
                assert frozen.attributes.size_bytes == len(b"third")

    play(tmp_path, scene)
