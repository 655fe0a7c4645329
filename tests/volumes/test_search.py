"""The library's exact search for a client that has only a volume's credential."""

from dfs.client.tree import Tree
from dfs.library.access import Access
from dfs.library.cluster import ClusterBackend
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.rules.search_query import Condition, SearchQuery
from tests.volumes.rig import Rig, case, mkdir, outcome, put


@case()
async def test_a_credential_searches_its_volume_by_walking(rig: Rig):
    for volume in (rig.ours, rig.theirs):
        folder = await mkdir(rig.client, volume, b"d")
        await put(rig.client, folder, b"plain")
        tagged = await put(rig.client, folder, b"tagged")
        await rig.client.perform(SetXattr(tagged, b"trusted.s3", b'{"tags":{"a":"b"}}', 0, ROOT))
    client = await rig.honest()
    access = Access(client.env, client, Tree(client, ROOT), ROOT, 0, client.shared.config)
    backend, query = ClusterBackend(access), SearchQuery(tags=(Condition(b"a", b"b"),), owner="0")
    for path in (b"/", b"/d", b"./d/../d"):
        page = await backend.search(path, query, 10, None)
        assert ([one.path for one in page.entries], page.complete) == (["/d/tagged"], True)
    assert await outcome(backend.search(b"/", SearchQuery(words="x"), 10, None)) == "CONFIG"
