"""Starts the web gateway and the search process of a local cluster, and makes its first account."""

import errno
import json
import os
from contextlib import suppress
from dataclasses import asdict, dataclass

from msgspec.structs import replace

from dfs import config
from dfs.client import Client
from dfs.client.shards.router import open_router
from dfs.errors import Failure, ignoring
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.passwords import Passwords
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.tokens import Token
from dfs.gateway.s3.auth.accounts import follow
from dfs.gateway.s3.auth.keys import Keys, User
from dfs.local import gateway, processes
from dfs.local.launcher import Launcher
from dfs.local.layout import SEARCH, WEB, Member, Root
from dfs.local.state import State, write_file
from dfs.runtime import Env

MEMBER, SEARCHER = Member(WEB, 1), Member(SEARCH, 1)
ADMINISTRATOR = "admin"
PASSWORD_BYTES = 10


@dataclass(frozen=True)
class Login:
    """The first login, as ROOT/web-login.json has it. No password: the account had one before."""

    name: str
    password: str
    token: str


async def start(
    env: Env,
    root: Root,
    wanted: State,
    launcher: Launcher,
    timeout_s: float,
    report: gateway.Report,
) -> None:
    """Start the gateway unless it runs. Returns when it accepts connections. Raises Failure."""
    settings = config.load(config.Client, root.client_config)
    if not _has_login(root):
        with ignoring(errno.EROFS):  # a mirror has the accounts of its source
            machine = Machine(env, rules=settings.people == "system")
            async with open_router(env, settings, f"dfs local, pid {os.getpid()}") as client:
                login = await _make_login(env, client, machine)
            write_file(root.web_login, json.dumps(asdict(login), indent=2) + "\n", mode=0o600)
    if processes.running(root, SEARCHER) is None:  # it is not waited for: names are found without
        options = ["--config", root.client_config, "--index", root.data(SEARCHER)]
        options += ["--metrics-listen", wanted.metrics_address(SEARCHER)]
        launcher.start(root, SEARCHER, [SEARCH, "run", *options])
    for own in map(root.of_shard, range(1, wanted.shards)):
        if processes.running(own, SEARCHER) is None:
            options = ["--config", root.client_config, "--index", own.data(SEARCHER)]
            launcher.start(own, SEARCHER, [SEARCH, "run", "--shard", str(own.shard), *options])
    if processes.running(root, MEMBER) is None:
        report(f"serving browsers at http://{wanted.address(MEMBER)}")
        await gateway.launch(env, root, MEMBER, wanted, launcher, timeout_s)


def _has_login(root: Root) -> bool:
    return os.path.exists(root.web_login)


def first_login(root: Root) -> Login:
    """Return what `start` has stored."""
    with open(root.web_login, encoding="utf-8") as file:
        return Login(**json.load(file))


def _caller() -> tuple[int, int]:
    """Uid and gid of whoever has typed the command, also under sudo."""
    uid, gid = os.environ.get("SUDO_UID", ""), os.environ.get("SUDO_GID", "")
    if os.getuid() == 0 and uid.isdecimal():
        return int(uid), int(gid if gid.isdecimal() else uid)
    return os.getuid(), os.getgid()


async def _make_login(env: Env, client: Client, machine: Machine) -> Login:
    registry, (uid, gid) = Registry(env, client, machine), _caller()
    accounts, keys = registry.accounts, Keys(env, client)
    account = await (accounts.find(uid) if uid else accounts.by_name(ADMINISTRATOR))
    if account is None:
        account = await _draft(registry, machine, uid, gid)
        if in_s3 := await keys.users.read(str(account.uid)):
            account = await _as_in_s3(registry, account, in_s3)
        await registry.add(replace(account, home=f"/home/{account.name}"))
    await follow(keys, accounts, account.uid)
    password = "" if account.password else env.random.token(PASSWORD_BYTES).hex()
    if password:
        await accounts.set(account.uid, password=await Passwords(env).hash(password))
    token = Token(account.uid, "dfs local up", created_ns=env.clock.wall_ns())
    return Login(account.name, password, await registry.tokens.create(token))


async def _as_in_s3(registry: Registry, account: Account, user: User) -> Account:
    """Keep the address and, if an account can have it, the name that policies use for it."""
    with suppress(Failure):
        await registry.check_name(user.name)
        account = replace(account, name=user.name)
    return replace(account, email=user.email)


async def _draft(registry: Registry, machine: Machine, uid: int, gid: int) -> Account:
    if uid == 0:  # who cannot log in
        return await registry.draft(
            ADMINISTRATOR, "admin", await registry.new_number(ADMINISTRATOR)
        )
    user = await machine.user(uid)
    name, groups = (user.name, user.groups) if user else (f"user{uid}", ())
    return Account(uid, name, gid, groups, "admin")
