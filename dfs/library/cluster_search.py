"""Searches below a path as the user of this process, for the library and for `dfs search`."""

import errno
import posixpath
import stat

from dfs.client.shards.volume_index import VolumeIndex
from dfs.client.tree import naming
from dfs.errors import ignoring, os_failure
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.owners import uid_of
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.rights import Node, Right
from dfs.gateway.search.exact import ExactSearcher, Page, finder_with
from dfs.gateway.search.finding import Found, Searcher, Wanted
from dfs.library.access import Access
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.permissions import EXECUTE
from dfs.rules.search_query import QueryError, SearchQuery


class ClusterSearch:
    """Serves any number of searches, and remembers the places of folders and volumes."""

    def __init__(self, access: Access) -> None:
        self._client = client = access.client
        self._tree = access.tree
        self._ancestries = AncestryFinder(client)
        self._volumes = VolumeIndex(client)
        right = Right(client.root_inode, access.caller, may_change=False)
        self._finder = finder_with(client, self._ancestries, [right])

    async def best(self, path: bytes, wanted: Wanted) -> Found:
        """Return the first hits of a search for words."""
        tops = [await self._top(path)]
        return await Searcher(self._client, self._ancestries, self._finder, wanted, tops).find()

    async def page(self, path: bytes, query: SearchQuery, limit: int, cursor: str | None) -> Page:
        """Return a page of an exact search."""
        client, top = self._client, await self._top(path)
        with naming(path):
            if not stat.S_ISDIR(top.attributes.mode):
                raise os_failure(errno.ENOTDIR)
            top.caller_for(EXECUTE)
        accounts = Accounts(client.env, client) if client.rights is None else None
        searcher = ExactSearcher(
            client,
            self._ancestries,
            self._finder,
            query,
            uid=await uid_of(query.owner, accounts, Machine(client.env)),
            limit=limit,
            cursor=cursor,
            tops=[top],
            volumes=self._volumes,
        )
        return await searcher.page()

    async def _top(self, path: bytes) -> Node:
        """The path comes first, since a volume's credential may not ask for an inode's names."""
        with naming(path):
            inode = (await self._tree.find(path)).inode
            if snapshot_inodes.is_history(inode):
                raise QueryError("snapshots cannot be searched", "name a folder outside of them")
            with ignoring(errno.ENOENT):
                if (top := await self._finder.by_path(posixpath.normpath(path))).inode == inode:
                    return top
            return await self._finder.by_id(inode)
