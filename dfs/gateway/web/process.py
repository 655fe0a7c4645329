"""What the process of a web gateway runs. `dfs.gateway.common.process` starts and stops it."""

from __future__ import annotations

import trio

from dfs import config
from dfs.client import Client
from dfs.gateway.accounts.mail import MailSender
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.common.process import Listening, Service, serve
from dfs.gateway.web.admin.charts import Samples
from dfs.gateway.web.editing.saver import Saver
from dfs.gateway.web.gateway import Gateway, Server
from dfs.http.tls import Certificate
from dfs.runtime import Env


async def run(
    env: Env,
    settings: config.Client,
    wanted: Listening,
    stop: trio.Event,
    *,
    url: str = "",
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until `stop` is set. `url` is the public address. Raises Failure."""

    def make(client: Client, certificate: Certificate | None) -> Service:
        gateway = Gateway(env, client, Machine(env, rules=settings.people == "system"), url)
        server = Server(env, gateway, certificate, wanted.proxies)
        parts = gateway.parts
        chores = (
            parts.uploads.run,
            parts.share_rights.replacements.run,
            parts.login_checks.counts.run,
            parts.comments.run,
            parts.locks.run,
            parts.identities.run,
            Saver(parts).run,
            Samples(parts).run,
            MailSender(env, client, parts.accounts, parts.notices).run,
        )
        return Service(server, gateway.meter, chores)

    await serve(env, settings, "web", wanted, make, stop, task_status)
