"""File systems between hosts: three servers with a copy each, and clients with a mount each.

dfs has a master on each server and encrypts. The hosts share this machine's disk, so its mounts are
told not to read replicas from their files. MooseFS and SeaweedFS have one master. The peers have
their default settings, and do not encrypt. SeaweedFS gets a larger disk cache, and its telemetry is
off. All run at the same priority. GlusterFS leaves a few sockets in /run/gluster.
"""

import json
import os
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from builds import REPOSITORY, commit_named
from hosts import CLIENTS, SERVERS, Hosts, address, network, require
from page_cache import lock_in_memory
from processes import Serving
from systems import System, dfs_command, dfs_snapshot, encrypt_all
from workloads.place import Refused, Snapshot, run

# Starts the process of a mount, given its name, host and directory, and returns its number.
Mounter = Callable[[str, int, Path], int]
MOOSEFS_PORT, GLUSTERD_PORT = 9421, 24007
SEAWEED_MASTER_PORT, SEAWEED_FILER_PORT, SEAWEED_VOLUME_PORT = 9333, 8888, 8080
MOOSEFS_SYNCS = {"master": {"CHANGELOG_SAVE_MODE": 2}, "chunkserver": {"HDD_FSYNC_BEFORE_CLOSE": 1}}
CACHE_MIB = 4096  # on the disk of a client that has such a cache


class Started(NamedTuple):
    """The running servers of a system."""

    servers: Serving
    mounter: Mounter
    has_all_copies: Callable[[Path], bool]  # of a new file
    pack: Callable[[Path], None] = lambda _: None
    snapshot: Snapshot = nullcontext


Starter = Callable[[Hosts, Path], Started]


def hosted(
    name: str,
    work: Path,
    rtt_ms: float,
    mbit: int = 0,
    clients: int = len(CLIENTS),
    checkout: Path = REPOSITORY,
) -> AbstractContextManager[System]:
    """The one of that name, with its data in `work`. Raises Refused when there is none.

    There are two `clients` or more. Without a commit in its name, dfs is the code in `checkout`.
    """
    match name.partition("@"):
        case ("dfs" | "dfs+cache" | "dfs+coded" | "dfs+key" | "dfs+late") as variant, at, commit:
            start = partial(dfs, variant, commit_named(commit) if at else None, checkout)
            programs = ()
        case "moosefs" | "moosefs-sync", "", _:
            start = partial(moosefs, syncs=name == "moosefs-sync")
            programs = ("mfsmaster", "mfschunkserver", "mfsmount")
        case "glusterfs", "", _:
            start, programs = glusterfs, ("glusterd", "gluster", "glusterfs")
        case "seaweedfs", "", _:
            start, programs = seaweedfs, ("weed",)
        case _:
            peers = "moosefs, moosefs-sync, glusterfs, seaweedfs"
            ours = "dfs, dfs+cache, dfs+coded, dfs+key, dfs+late, dfs@COMMIT"
            raise Refused(f"{name} is none of {ours}, {peers}")
    require(*programs)
    return running(name, start, work, rtt_ms, mbit, clients)


@contextmanager
def running(
    name: str, start: Starter, work: Path, rtt_ms: float, mbit: int, count: int
) -> Iterator[System]:
    first, second = work / "first", work / "second"
    further = tuple(work / f"client-{number}" for number in range(3, count + 1))
    clients: dict[Path, int] = {}

    def mount(*places: Path) -> None:
        for place in places:
            place.mkdir(exist_ok=True)
            clients[place] = mounter(f"mount-{place.name}", host_of[place], place)
        hosts.wait_for(f"a mount of {name}", lambda: all(map(os.path.ismount, places)))

    def remount() -> None:
        run("umount", "--internal-only", first)  # all is synced, so no helper needs to wait
        hosts.stop("mount-first")
        mount(first)

    def is_whole() -> bool:
        probe = first / f"probe-{secrets.token_hex(4)}"
        with suppress(OSError):  # too few servers so far
            probe.write_text("probe")
            return has_all_copies(probe)
        return False

    def serving() -> Serving:
        return servers | dict.fromkeys(clients.values(), "client")

    def keep_in_memory() -> None:
        lock_in_memory(work.glob("chunkserver-*/"))

    try:
        with network(work, rtt_ms, clients=count) as hosts:
            host_of = dict(zip((first, second, *further), hosts.clients, strict=True))
            print(f"  {name}: a round trip takes {hosts.round_trip_ms():.2f} ms", file=sys.stderr)
            if mbit:
                hosts.limit_clients(mbit)
            servers, mounter, has_all_copies, pack, snapshot = start(hosts, work)
            mount(*host_of)
            hosts.wait_for(f"three copies in {name}", is_whole)
            yield System(first, second, remount, serving, pack, snapshot, keep_in_memory, further)
    finally:
        for place in clients:
            subprocess.run(["umount", "--internal-only", "--lazy", "--quiet", place])


def dfs(variant: str, commit: str | None, checkout: Path, hosts: Hosts, work: Path) -> Started:
    command, environment, code = dfs_command(commit, checkout)
    start = partial(hosts.start, env=environment, cwd=code)
    key, masters = work / "key", [f"{address(host)}:7001" for host in SERVERS]
    key.touch(0o600)
    key.write_text(secrets.token_hex(32))

    def configuration(name: str, settings: dict[str, object]) -> str:
        settings = {"cluster": "bench", "key_file": str(key), **settings}
        values = {one: json.dumps(value) for one, value in settings.items()}
        return f"--config={written(work / f'{name}.toml', values)}"

    def server(role: str, id: int, host: int, port: int, settings: dict[str, object]) -> Serving:
        name = f"{role}-{id}"
        (work / name).mkdir(0o700)
        file = configuration(name, {"id": id, "listen": f"{address(host)}:{port}", **settings})
        return {start(name, host, *command, role, "run", file): f"{role}s"}

    servers, group = {}, {f"masters.{id}": one for id, one in enumerate(masters, 1)}
    for host in SERVERS:
        servers |= server(
            "master", host, host, 7001, {"data_dir": f"{work}/master-{host}", **group}
        )
    ports = (7002, 7003) if variant == "dfs+coded" else (7002,)
    chunkservers = [(host, port) for port in ports for host in SERVERS]
    for id, (host, port) in enumerate(chunkservers, 1):
        disks = [f"{work}/chunkserver-{id}"]
        servers |= server("chunkserver", id, host, port, {"data_dirs": disks, "masters": masters})
    of_clients: dict[str, object] = {"masters": masters, "limits.local_replicas": 0}
    client = configuration("client", of_clients)
    hosts.wait_for("dfs", lambda: all(hosts.listens(*one) for one in chunkservers))

    def mounter(name: str, host: int, place: Path) -> int:
        cache = {"cache_dir": f"{work}/cache-{host}", "cache_dir_bytes": CACHE_MIB << 20}
        late = {"mount.follow_sizes": "late"}
        own: dict[str, dict[str, Any]] = {"dfs+cache": cache, "dfs+late": late}
        file = configuration(name, of_clients | own.get(variant, {}))
        return start(name, host, *command, "mount", "--foreground", file, place)

    def has_all_copies(_: Path) -> bool:
        words = (*command, client, "node", "list")
        listed = hosts.ask(CLIENTS[0], *words, env=environment, cwd=code) or ""
        return all(f"{address(host)}:{port}" in listed for host, port in chunkservers)

    def as_client(*words: str) -> None:
        run(*hosts.on(CLIENTS[0], *command, client, *words), environment=environment, cwd=code)

    def pack(directory: Path) -> None:
        if variant == "dfs+coded":
            as_client("class", "change", "standard", "--code=4+2")
        as_client("class", "apply", f"/{directory.relative_to(work / 'first')}")

    if variant == "dfs+key":
        hosts.wait_for("the chunkservers of dfs", partial(has_all_copies, work))
        encrypt_all(as_client)
    return Started(servers, mounter, has_all_copies, pack, partial(dfs_snapshot, as_client))


def moosefs(hosts: Hosts, work: Path, *, syncs: bool = False) -> Started:
    master, nice = address(SERVERS[0]), os.environ.get("NICE", "0")

    def server(role: str, host: int, home: Path, **settings: object) -> Serving:
        settings |= {"WORKING_USER": "root", "WORKING_GROUP": "root", "NICE_LEVEL": nice}
        settings |= MOOSEFS_SYNCS[role] if syncs else {}
        file = written(home / "settings", {"DATA_PATH": home, **settings})
        return {hosts.start(home.name, host, f"mfs{role}", "-f", "-c", file): f"{role}s"}

    (home := work / "master").mkdir()
    (home / "metadata.mfs").write_text("MFSM NEW")
    (home / "exports").write_text("* / rw,alldirs,maproot=0\n")
    servers = server("master", SERVERS[0], home, EXPORTS_FILENAME=home / "exports")
    hosts.wait_for("the master of MooseFS", lambda: hosts.listens(SERVERS[0], MOOSEFS_PORT))
    for host in SERVERS:
        home = work / f"chunkserver-{host}"
        (home / "disk").mkdir(parents=True)
        (disks := home / "disks").write_text(f"{home}/disk\n")
        servers |= server("chunkserver", host, home, HDD_CONF_FILENAME=disks, MASTER_HOST=master)

    def mounter(name: str, host: int, place: Path) -> int:
        options = ("-f", "-H", master, "-o", f"mfsnice={nice}")
        return hosts.start(name, host, "mfsmount", *options, place)

    def has_all_copies(probe: Path) -> bool:
        hosts.ask(CLIENTS[0], "mfssetgoal", len(SERVERS), probe.parent)  # for the next probe
        copies = hosts.ask(CLIENTS[0], "mfsfileinfo", probe) or ""
        return all(address(host) in copies for host in SERVERS)

    return Started(servers, mounter, has_all_copies)


def seaweedfs(hosts: Hosts, work: Path) -> Started:
    first = SERVERS[0]
    master = f"-master={address(first)}:{SEAWEED_MASTER_PORT}"

    def weed(name: str, host: int, *words: object) -> int:
        (home := work / name).mkdir(exist_ok=True)
        return hosts.start(name, host, "weed", f"-logdir={home}", *words, cwd=home)

    def server(role: str, host: int, port: int, *options: str) -> int:
        process = weed(f"{role}-{host}", host, role, f"-ip={address(host)}", *options)
        hosts.wait_for(f"the {role} of SeaweedFS", lambda: hosts.listens(host, port))
        return process

    options = ("-mdir=.", "-telemetry=false", "-peers=none", "-defaultReplication=002")
    servers = {server("master", first, SEAWEED_MASTER_PORT, *options): "masters"}
    for host in SERVERS:
        servers[server("volume", host, SEAWEED_VOLUME_PORT, "-dir=.", master)] = "chunkservers"
    servers[server("filer", first, SEAWEED_FILER_PORT, "-localSocket=socket", master)] = "masters"

    def mounter(name: str, host: int, place: Path) -> int:
        filer = f"-filer={address(first)}:{SEAWEED_FILER_PORT}"
        cache = (f"-cacheDir={work / name}", f"-cacheCapacityMB={CACHE_MIB}")
        return weed(name, host, "mount", filer, f"-dir={place}", "-localSocket=socket", *cache)

    def has_all_copies(_: Path) -> bool:
        return all(any((work / f"volume-{host}").glob("*.dat")) for host in SERVERS)

    return Started(servers, mounter, has_all_copies)


def glusterfs(hosts: Hosts, work: Path) -> Started:
    first, homes = SERVERS[0], {host: work / f"glusterd-{host}" for host in SERVERS}

    def gluster(*words: object) -> None:
        """It refuses a step until the one before has reached all servers."""
        own = (f"--glusterd-sock={homes[first]}/socket", f"--log-file={work}/gluster.log")
        order = partial(hosts.ask, first, "gluster", "--mode=script", *own, *words)
        hosts.wait_for(f"gluster {words[0]} {words[1]}", order)

    for host, home in homes.items():
        options = ("--no-daemon", "--log-file=-", f"--volfile={glusterd_volume(home)}")
        hosts.start(home.name, host, "glusterd", *options)
    hosts.wait_for("glusterd", lambda: all(hosts.listens(host, GLUSTERD_PORT) for host in SERVERS))
    for host in SERVERS[1:]:
        gluster("peer", "probe", address(host))
    bricks = (f"{address(host)}:{home}/brick" for host, home in homes.items())
    gluster("volume", "create", "bench", "replica", len(SERVERS), *bricks, "force")
    gluster("volume", "set", "bench", "cluster.choose-local", "off")  # all hosts have one name
    gluster("volume", "start", "bench")
    roles = {"glusterd": "masters", "glusterfsd": "chunkservers"}
    servers = {one: roles[name] for one, name in hosts.processes(*SERVERS).items() if name in roles}

    def mounter(name: str, host: int, place: Path) -> int:
        volume = (f"--volfile-server={address(first)}", "--volfile-id=bench")
        return hosts.start(name, host, "glusterfs", "--no-daemon", "--log-file=-", *volume, place)

    def has_all_copies(probe: Path) -> bool:
        return all((home / "brick" / probe.name).exists() for home in homes.values())

    return Started(servers, mounter, has_all_copies)


def glusterd_volume(home: Path) -> Path:
    """The settings of a glusterd that shares no directory with the others."""
    folders = {"working-directory": "state", "run-directory": "run", "cluster-test-mode": "log"}
    lines = ["volume management", "type mgmt/glusterd", "option transport-type socket"]
    lines += ["option transport.address-family inet", f"option glusterd-sockfile {home}/socket"]
    lines += [f"option transport.socket.listen-port {GLUSTERD_PORT}", "option ping-timeout 0"]
    lines += [f"option transport.socket.keepalive-{one}" for one in ("time 10", "interval 2")]
    for option, folder in folders.items():
        (home / folder).mkdir(parents=True)
        lines.append(f"option {option} {home / folder}")
    (home / "glusterd.vol").write_text("\n".join([*lines, "end-volume\n"]))
    return home / "glusterd.vol"


def written(file: Path, settings: dict[str, object]) -> Path:
    file.write_text("".join(f"{key} = {value}\n" for key, value in settings.items()))
    return file
