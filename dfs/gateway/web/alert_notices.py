"""Tells people about mass changes of their files: by a notice, and on the folder's page.

Each gateway asks the leaders for their alerts now and then, and keeps the answer in memory. The
notice goes to who has made the change, to the owners of the files, and to the members of a team
whose folder is hit. An inbox takes each alert once, so gateways need not agree on who sends it.
"""

import errno
from collections.abc import Container

from dfs.client import Client
from dfs.client.alerts import folders_of, id_of, open_alerts
from dfs.client.classes import protection_in
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.notices import Notice, Notices
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.web.sharing.holdings import Holdings
from dfs.messages.alerts import Alert
from dfs.tasks.periodic import Periodic

EVERY_S = 20.0
ADVICE = "If that was not meant, stop the program, and rewind the folder from its Activity."


class AlertNotices:
    def __init__(
        self,
        client: Client,
        accounts: Accounts,
        notices: Notices,
        holdings: Holdings,
        teams: Documents[int],
    ) -> None:
        self._client, self._accounts, self._notices = client, accounts, notices
        self._holdings, self._teams = holdings, teams
        self._open: dict[str, Alert] = {}
        self.job = Periodic(client.env, "alert-notices", self._look, lambda: EVERY_S)

    def began_ns(self, ancestry: Container[int]) -> int | None:
        """Return when a mass change began that covers one of these folders."""
        covering = (
            one for one in self._open.values() if any(map(ancestry.__contains__, folders_of(one)))
        )
        return min((one.began_ns for one in covering), default=None)

    async def _look(self) -> None:
        found = {
            f"{id_of(shard.shard, one)} {one.began_ns}": one
            for shard in await self._client.clients(lambda _: None)
            for one in await open_alerts(shard)
        }
        for id, alert in found.items():
            told = self._open.get(id)
            if told is None or (told.folders, told.owners) != (alert.folders, alert.owners):
                with ignoring(errno.EROFS):
                    await self._tell(id, alert)
        self._open = found

    async def _tell(self, id: str, alert: Alert) -> None:
        by = await self._accounts.display_name(alert.uid)
        for uid in dict.fromkeys((alert.uid, *alert.owners, *await self._team_members(alert))):
            if any(one.alert == id for one in (await self._notices.of(uid)).notices):
                continue
            for folder in folders_of(alert):
                if (node := await self._holdings.node_for(uid, folder)) is not None:
                    name = node.name.decode(errors="replace") or "/"
                    notice = Notice("comment", by, folder, name, ADVICE, alert=id)
                    protect_as = await protection_in(self._client, node.attributes, 0)
                    await self._notices.send([uid], notice, protect_as=protect_as)
                    break

    async def _team_members(self, alert: Alert) -> list[int]:
        ancestries, gids = AncestryFinder(self._client), set[int]()
        for folder in folders_of(alert):
            with ignoring(errno.ENOENT):
                for step in await ancestries.first(folder):
                    gids.add(await self._teams.read(str(step.attributes.inode)) or -1)
        accounts = await self._accounts.all() if gids - {-1} else []
        return [one.uid for one in accounts if not gids.isdisjoint((one.gid, *one.groups))]
