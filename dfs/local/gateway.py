"""Starts the S3 gateway of a local cluster, and creates its first key."""

import errno
import json
import os
from collections.abc import Callable

from dfs import config
from dfs.client import open_client
from dfs.errors import Code, Failure, ignoring
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.s3.auth.accounts import follow
from dfs.gateway.s3.auth.keys import Key, Keys, User
from dfs.local import configure, processes, readiness
from dfs.local.launcher import Launcher
from dfs.local.layout import GATEWAY, Member, Root
from dfs.local.state import State, write_file
from dfs.net.rpc.retry import Backoff
from dfs.runtime import Env

Report = Callable[[str], None]
MEMBER = Member(GATEWAY, 1)


async def start(
    env: Env, root: Root, wanted: State, launcher: Launcher, timeout_s: float, report: Report
) -> None:
    """Start the gateway unless it runs. Returns when it accepts connections. Raises Failure."""
    settings = config.load(config.Client, root.client_config)
    if not _has_key(root):
        with ignoring(errno.EROFS):  # a mirror has the keys of its source
            await _make_key(env, root, settings)
    if processes.running(root, MEMBER) is not None:
        return
    report(f"serving S3 at http://{wanted.address(MEMBER)}")
    await launch(env, root, MEMBER, wanted, launcher, timeout_s)


async def launch(
    env: Env, root: Root, member: Member, wanted: State, launcher: Launcher, timeout_s: float
) -> None:
    """Start a gateway of either kind, and wait until it accepts connections. Raises Failure."""
    settings = config.load(config.Client, root.client_config)
    address, metrics = wanted.address(member), configure.metrics_listen(root, wanted, member)
    arguments = [member.role, "run", "--config", root.client_config, "--listen", address]
    arguments += ["--metrics-listen", metrics] if metrics else []
    children = {member: launcher.start(root, member, arguments)}

    async def ready() -> None:
        backoff = Backoff(env, settings.rpc)
        while True:
            try:
                (await env.network.connect(address)).close()
                return
            except OSError:
                await backoff.wait()

    if not await readiness.until(env, root, children, ready, timeout_s):
        text = f"{address} takes no connections after {timeout_s:.0f} s; see {root.log(member)}"
        raise Failure(Code.TIMEOUT, text)


def _has_key(root: Root) -> bool:
    return os.path.exists(root.s3_key)


async def _make_key(env: Env, root: Root, settings: config.Client) -> None:
    """Create a key for the present user, and store it in a file that only this user can read."""
    async with open_client(env, settings, f"dfs local, pid {os.getpid()}") as client:
        key = Key("", os.getuid(), os.getgid(), created_ns=env.clock.wall_ns())
        keys, machine = Keys(env, client), Machine(env, rules=settings.people == "system")
        name = await keys.create(key, User(os.environ.get("USER", "first user")))
        await follow(keys, Accounts(env, client, machine), key.uid)
    stored = {"access_key": name, "secret_key": key.secret}
    write_file(root.s3_key, json.dumps(stored, indent=2) + "\n", mode=0o600)


def first_key(root: Root) -> tuple[str, str]:
    """Return the access key and its secret."""
    with open(root.s3_key, encoding="utf-8") as file:
        stored = json.load(file)
    return stored["access_key"], stored["secret_key"]
