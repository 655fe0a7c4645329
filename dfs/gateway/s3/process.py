"""What the process of an S3 gateway runs. `dfs.gateway.common.process` starts and stops it."""

from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from dfs import config
from dfs.client import Client
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.common.election import Holder
from dfs.gateway.common.process import Listening, Service, serve
from dfs.gateway.s3.api.sts import VerifyToken
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.s3.server import Server
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.expiry import DAY_S, Expiry
from dfs.gateway.s3.store.notifications import Delivery
from dfs.gateway.s3.store.upkeep import Upkeep
from dfs.net.http.proxies import Proxies
from dfs.net.http.tls import Certificate
from dfs.runtime import Env


@dataclass(frozen=True)
class Wanted:
    """The settings from the command line.

    `certificate` has the paths of the chain and of the key.
    """

    listen: str
    domains: tuple[str, ...] = ()
    certificate: tuple[str, str] | None = None
    metrics_listen: str = ""
    day_s: float = DAY_S  # length of a day in lifecycle rules
    proxies: Proxies = field(default_factory=Proxies)


async def run(
    env: Env,
    settings: config.Client,
    wanted: Wanted,
    stop: trio.Event,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    web_identities: Callable[[Env, Client, Machine], VerifyToken] | None = None,
) -> None:
    """Serve until `stop` is set. `web_identities` verifies ID tokens for STS. Raises Failure."""

    def make(client: Client, certificate: Certificate | None) -> Service:
        machine = Machine(env, rules=settings.people == "system")
        verify_token = web_identities(env, client, machine) if web_identities else None
        gateway = Gateway(env, client, wanted.domains, verify_token, machine)
        parts, holders = gateway.parts, Documents(env, client, Holder, "state")
        expiry = Expiry(parts, holders, wanted.day_s)
        delivery, upkeep = Delivery(env, parts.notices, holders), Upkeep(env, client, parts.buckets)
        jobs = parts.buckets.job, upkeep.job, expiry.job, delivery.job
        server = Server(env, gateway, certificate, proxies=wanted.proxies)
        keys = parts.data_keys
        return Service(
            server, gateway.meter, jobs=jobs, reading_jobs=keys.jobs, collectors=(keys.cache,)
        )

    listening = Listening(wanted.listen, wanted.certificate, wanted.metrics_listen, wanted.proxies)
    await serve(env, settings, "S3", listening, make, stop, task_status)
