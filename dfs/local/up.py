"""`dfs local up`: starts missing processes and mounts, and waits until the cluster works.

It can be repeated at any time, and then starts only what is missing.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from dfs import config
from dfs.errors import Code, Failure
from dfs.local import configure, gateway, mounts, owner, processes, readiness, state
from dfs.local.launcher import Launcher
from dfs.local.layout import CHUNKSERVER, Member, Root
from dfs.local.state import HOST, State
from dfs.migrate.directories import is_old, refusal
from dfs.net.rpc.retry import Backoff
from dfs.runtime import Env

# Below the range from which the kernel takes ports for outgoing connections.
_PORTS_FROM, _PORTS_TO, _PORTS_STEP = 20_000, 32_000, state.PORTS
_PORT_TRIES = 40
_ANSWER_S = 5.0  # a mount that needs longer for statfs counts as hung
_END_S = 10.0
_FUSE_DEVICE = "/dev/fuse"  # fusermount3 opens it with the rights of its caller

Report = Callable[[str], None]


@dataclass(frozen=True)
class UpOptions:
    """The user's options. None: as before, or the default for a new cluster."""

    masters: int | None = None
    chunkservers: int | None = None
    base_port: int | None = None
    mount: str | None = None  # an absolute path without symlinks
    s3: bool = False  # with an S3 gateway from now on
    timeout_s: float = 60.0
    web: bool = False  # with a web gateway from now on
    tiers: tuple[tuple[int, str], ...] = ()  # chunkservers and their labels from now on
    shards: int | None = None


async def up(env: Env, root: Root, options: UpOptions, report: Report) -> State:
    """Start the cluster in ROOT. Raises Failure with a sentence that says what to repair."""
    os.makedirs(root.path, mode=0o700, exist_ok=True)
    with state.locked(root), ExitStack() as held:
        wanted, known = await wanted_state(env, root, options, held), state.load(root)
        member = wanted.mount_at(options.mount) if options.mount else None
        _check_mount_points(root, wanted, member)
        _check_tiers(wanted, options)
        if known is not None:
            before = configure.servers_reckoned_with(root, known)
            if options.chunkservers is not None:
                await _raise_replicas(env, root, before, wanted, report)
            elif before < known.chunkservers:
                report(_few_copies(before, known.chunkservers))
        wanted.s3, wanted.web = wanted.s3 or options.s3, wanted.web or options.web
        if (options.shards or wanted.shards) < wanted.shards:
            raise _unlike(root, f"{wanted.shards} shards (more can be added)")
        wanted.shards = options.shards or wanted.shards
        if wanted != state.load(root):
            # First, since files without this state would belong to no cluster.
            state.save(root, wanted)
        configure.write_all(env, root, wanted)
        await _set_tiers(env, root, options)
        with Launcher() as launcher:
            await start_servers(env, root, wanted, launcher, options.timeout_s, report)
            await owner.give_to_user(env, root)
            for shard in range(1, wanted.shards):
                await _start_shard(env, root, wanted, shard, launcher, options, report)
            for mount in wanted.mount_members():
                await _mount(env, root, wanted, mount, launcher, options.timeout_s, report)
            if wanted.s3:
                await gateway.start(env, root, wanted, launcher, options.timeout_s, report)
            if wanted.web:
                from dfs.local import web  # others need not wait for its libraries

                await web.start(env, root, wanted, launcher, options.timeout_s, report)
    return wanted


async def _start_shard(
    env: Env,
    root: Root,
    first: State,
    shard: int,
    launcher: Launcher,
    options: UpOptions,
    report: Report,
) -> None:
    """Start a further shard, and add it. A new one has as many servers as the first."""
    from dfs.admin import shards  # others need not wait for the client's modules
    from dfs.client.shards.router import open_router

    own = root.of_shard(shard)
    os.makedirs(own.path, mode=0o700, exist_ok=True)
    with ExitStack() as held:
        wanted = state.load(own)
        if wanted is None:
            wanted = State(first.name, 0, first.masters, first.chunkservers)
            await _choose_ports(env, wanted, held)
            state.save(own, wanted)
        configure.write_all(env, own, wanted)
        await start_servers(env, own, wanted, launcher, options.timeout_s, report)
    settings = config.load(config.Client, root.client_config)
    async with open_router(env, settings, "dfs local up") as client:
        if shard not in client.shards:
            masters = config.load(config.Client, own.client_config).masters
            await shards.add(client, shard, masters)


async def wanted_state(env: Env, root: Root, options: UpOptions, held: ExitStack) -> State:
    """Return the wanted state, from the stored state and the user's options.

    No other `up` takes its ports until `held` is closed.
    """
    known = state.load(root)
    if known is None:
        count, servers = options.masters or 3, options.chunkservers or 3
        made = State("local", options.base_port or 0, count, servers)
        if options.base_port is None:
            await _choose_ports(env, made, held)
        else:
            made.take_ports(options.base_port)
        return made
    if options.masters not in (None, known.masters):
        raise _unlike(root, f"{known.masters} masters")
    if options.base_port not in (None, known.base_port):
        raise _unlike(root, f"base port {known.base_port}")
    if options.chunkservers is not None:
        if options.chunkservers < known.chunkservers:
            raise _unlike(root, f"{known.chunkservers} chunkservers (more can be added)")
        known.chunkservers = options.chunkservers
    await _hold_ports(env, known, held)
    return known


async def _raise_replicas(env: Env, root: Root, before: int, wanted: State, report: Report) -> None:
    """Raise the number of copies for more servers. Stop the masters, which read it at a start."""
    raised = configure.raise_replicas(root, before, wanted)
    if not raised:
        return
    copies = config.load(config.Master, root.config(raised[0])).limits.chunk_replicas
    report(f"with {wanted.chunkservers} chunkservers each chunk gets {copies} copies, old ones too")
    for master in raised:
        process = processes.running(root, master)
        if process is not None:
            await processes.end(env, process, _END_S)


def _check_tiers(wanted: State, options: UpOptions) -> None:
    last = max((server for server, _ in options.tiers), default=0)
    if last > wanted.chunkservers:
        text = f"--tier names chunkserver {last}, and there are {wanted.chunkservers}"
        raise Failure(Code.CONFIG, f"{text}: add --chunkservers {last}")


async def _set_tiers(env: Env, root: Root, options: UpOptions) -> None:
    """Label chunkservers. Stop those whose label changes, since they read it at a start."""
    for server, tier in options.tiers:
        member = Member(CHUNKSERVER, server)
        if configure.set_tier(root, member, tier) and (process := processes.running(root, member)):
            await processes.end(env, process, _END_S)


def _few_copies(before: int, now: int) -> str:
    copies = "one copy" if before == 1 else f"{before} copies"
    remedy = f"`dfs local up --chunkservers {now}` makes more"
    return f"each chunk has only {copies}, though there are {now} chunkservers: {remedy}"


def _unlike(root: Root, what: str) -> Failure:
    text = f"the cluster in {root.path} has {what}: use another --root, or `dfs local down --purge`"
    return Failure(Code.CONFIG, text)


async def _choose_ports(env: Env, wanted: State, held: ExitStack) -> None:
    """Choose a base port so that all ports of the cluster are free."""
    choices = list(range(_PORTS_FROM, _PORTS_TO, _PORTS_STEP))
    for base in env.random.shuffled(choices)[:_PORT_TRIES]:
        wanted.take_ports(base)
        with ExitStack() as guard:
            if await _hold_ports(env, wanted, guard) and await _all_free(env, wanted.ports()):
                held.push(guard.pop_all())
                return
    raise Failure(Code.CONFIG, f"no free ports between {_PORTS_FROM} and {_PORTS_TO}: --base-port")


async def _hold_ports(env: Env, wanted: State, held: ExitStack) -> bool:
    """Reserve the ports. Returns False if another `up` has reserved them.

    Its servers may not have started yet, so the ports may look free.
    """
    try:
        listener = await env.network.listen(f"{HOST}:{wanted.guard_port()}")
    except OSError:
        return False
    held.callback(listener.close)
    return True


async def _all_free(env: Env, ports: Sequence[int]) -> bool:
    for port in ports:
        try:
            listener = await env.network.listen(f"{HOST}:{port}")
        except OSError:
            return False
        listener.close()
    return True


def _check_mount_points(root: Root, wanted: State, member: Member | None) -> None:
    """Check the requested mount point before anything is written or started."""
    if member is None or processes.running(root, member):
        return
    if os.path.exists(_FUSE_DEVICE) and not os.access(_FUSE_DEVICE, os.R_OK | os.W_OK):
        remedy = f"`sudo chmod 666 {_FUSE_DEVICE}` gives it its usual mode"
        raise Failure(Code.CONFIG, f"cannot mount, since you may not open {_FUSE_DEVICE}: {remedy}")
    directory = wanted.mounts[member.id]
    found = mounts.mounted_at(directory)
    if found is None:
        mounts.prepare_directory(directory)
    elif not found.kind.startswith("fuse"):
        text = f"cannot mount at {directory}: it is a mount point of {found.kind} already"
        raise Failure(Code.CONFIG, text)


async def start_servers(
    env: Env, root: Root, wanted: State, launcher: Launcher, timeout_s: float, report: Report
) -> None:
    """Start the missing masters and chunkservers. Returns when the whole cluster works."""
    missing = [m for m in wanted.members() if processes.running(root, m) is None]
    if any(is_old(env, root.data(member)) for member in missing):
        raise refusal(root.path)
    if missing:
        report(f"starting {', '.join(map(root.name_of, missing))}")
    children = {
        member: launcher.start(root, member, [member.role, "run", "--config", root.config(member)])
        for member in missing
    }
    cluster = readiness.Cluster(env, config.load(config.Client, root.client_config), wanted)
    if not await readiness.until(env, root, children, cluster.ready, timeout_s):
        text = f"not ready after {timeout_s:.0f} s: {cluster.lacking}; see {root.logs}"
        raise Failure(Code.TIMEOUT, text)


async def _mount(
    env: Env,
    root: Root,
    wanted: State,
    member: Member,
    launcher: Launcher,
    timeout_s: float,
    report: Report,
) -> None:
    """Mount at the member's directory, unless it is mounted there and answers."""
    directory = wanted.mounts[member.id]
    process = processes.running(root, member)
    is_mounted = mounts.mounted_at(directory) is not None
    answering = is_mounted and await mounts.answers(env, directory, _ANSWER_S)
    if answering and process is not None:
        return
    if answering:
        text = f"something else is mounted at {directory}; unmount it or choose another directory"
        raise Failure(Code.CONFIG, text)
    if process is not None:
        report(f"{member.name} does not answer, starting it anew")
        await processes.end(env, process, _END_S)
    if mounts.mounted_at(directory) is not None:
        await mounts.unmount(env, directory, _END_S, lazy=True)
    mounts.prepare_directory(directory)
    metrics = wanted.metrics_address(member)
    report(f"mounting at {directory}")
    arguments = ["mount", directory, "--config", root.client_config, "--foreground"]
    if metrics:
        arguments += ["--metrics-listen", metrics]
    children = {member: launcher.start(root, member, arguments)}
    settings = config.load(config.Client, root.client_config)

    async def ready() -> None:
        backoff = Backoff(env, settings.rpc)
        while mounts.mounted_at(directory) is None:
            await backoff.wait()
        while not await mounts.answers(env, directory, _ANSWER_S):
            await backoff.wait()

    if not await readiness.until(env, root, children, ready, timeout_s):
        text = f"{directory} does not answer after {timeout_s:.0f} s; see {root.log(member)}"
        raise Failure(Code.TIMEOUT, text)
