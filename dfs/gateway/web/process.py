"""What the process of a web gateway runs. `dfs.gateway.common.process` starts and stops it."""

import trio

from dfs import config
from dfs.client import Client
from dfs.gateway.accounts.mail import MailSender
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.common.process import Listening, Service, serve
from dfs.gateway.web.admin.charts import Samples
from dfs.gateway.web.editing.saver import Saver
from dfs.gateway.web.expired_records import ExpiredRecords
from dfs.gateway.web.gateway import Gateway, Server
from dfs.gateway.web.parts import Parts
from dfs.net.http.tls import Certificate
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic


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
        return Service(server, gateway.meter, jobs=jobs_of(gateway.parts))

    await serve(env, settings, "web", wanted, make, stop, task_status)


def jobs_of(parts: Parts) -> list[Periodic]:
    return [
        parts.uploads.job,
        parts.share_rights.replacements.job,
        parts.shares.terms.job,
        parts.login_checks.counts.job,
        *parts.comments.jobs,
        ExpiredRecords(parts.client, parts.sessions, parts.shares, parts.comments.anchors).job,
        parts.locks.job,
        parts.backups.job,
        parts.identities.job,
        parts.alerts.job,
        Saver(parts).job,
        Samples(parts).job,
        MailSender(parts.env, parts.client, parts.accounts, parts.notices).job,
    ]
