"""A file has the same identity at both sites, so its links and comments work at either."""

from __future__ import annotations

from dfs.files.identities import IdentityFinder
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Promote
from dfs.messages.operations import Rename
from tests.mirror.sites import play, write


async def save(site, data):
    async with site.client() as client:
        inode, top = await write(client, b"/a.tmp", data), client.root_inode
        await client.perform(Rename(top, b"a.tmp", top, b"a", 0, ROOT))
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

    play(tmp_path, scene)
