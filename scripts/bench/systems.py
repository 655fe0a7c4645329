"""File systems on one host, each with two mounts: set up afresh, and taken down again.

`dfs` is this checkout as it lies here, `dfs@COMMIT` another commit of it (see `builds.py`); MooseFS
and GlusterFS are started by scripts in a directory of peers; `local` is the file system that they
all keep their data on. All run at the same priority (NICE says which): MooseFS would give itself
the highest, and so win whenever the machine's cores are wanted for something else besides.
"""

import os
import secrets
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from builds import REPOSITORY, built, commit_named
from processes import Serving, of_cluster, of_mount, of_peer
from workloads.place import Refused, Snapshot, drop_caches, run

MOOSEFS_MASTER = ("-H", "10.77.0.1", "-P", "19421")  # as moosefs.sh has it


@dataclass(frozen=True)
class System:
    """Its mounts, how the first one is made anew, and the processes that serve it."""

    first: Path
    second: Path | None = None
    remount: Callable[[], None] = lambda: None
    processes: Callable[[], Serving] | None = None
    pack: Callable[[Path], None] = lambda _: None
    snapshot: Snapshot = nullcontext
    keep_in_memory: Callable[[], None] = lambda: None
    further: tuple[Path, ...] = ()

    @property
    def mounts(self) -> list[Path]:
        return [self.first, *filter(None, [self.second]), *self.further]

    def renew(self) -> None:
        """Make everything forget what it can."""
        self.remount()
        drop_caches()

    def serving(self) -> Serving:
        return self.processes() if self.processes else of_mount(self.first)


def system(name: str, work: Path, peers: Path) -> AbstractContextManager[System]:
    """The one of that name, with its data in `work`. Raises Refused when there is none."""
    match name.partition("@"):
        case "dfs", "", _:
            return dfs(work)
        case "dfs", _, commit:
            return dfs(work, commit_named(commit))
        case "dfs+disks", _, commit:
            return with_second_disks(work, commit_named(commit) if commit else None)
        case "dfs+key", "", _:
            return with_key(work)
        case "moosefs", "", _:
            return moosefs(work, peers)
        case "glusterfs", "", _:
            return by_script(peers / "glusterfs.sh", work)
        case "local", "", _:
            return local(work)
    raise Refused(
        f"{name} is none of dfs, dfs@COMMIT, dfs+disks, dfs+key, moosefs, glusterfs, local"
    )


def dfs_command(
    commit: str | None, checkout: Path = REPOSITORY
) -> tuple[list[str], dict[str, str], Path]:
    """The command `dfs` of a commit or of the checkout, with its environment and directory."""
    code = built(commit) if commit else checkout
    python = f"{code}/.venv/bin/python" if commit else sys.executable
    environment = {**os.environ, "PYTHONPATH": str(code), "PYTHONDONTWRITEBYTECODE": ""}
    return [python, "-m", "dfs.cli.main"], environment, code


@contextmanager
def dfs_snapshot(as_client: Callable[..., None]) -> Iterator[None]:
    """`as_client` runs the command `dfs` on a cluster."""
    name = f"bench-{secrets.token_hex(4)}"
    as_client("snapshot", "create", name)
    yield
    as_client("snapshot", "remove", name)


@contextmanager
def dfs(work: Path, commit: str | None = None) -> Iterator[System]:
    """A cluster of three masters and three chunkservers: of this checkout, or of a commit."""
    words, environment, code = dfs_command(commit)
    first, second, root = work / "first", work / "second", f"--root={work}/cluster"
    command = partial(run, *words, environment=environment, cwd=code)
    as_client = partial(command, f"--config={work}/cluster/client.toml")

    def remount() -> None:
        command("umount", first)
        command("local", "up", root)

    def pack(directory: Path) -> None:
        as_client("class", "apply", f"/{directory.relative_to(first)}")

    try:
        command("local", "up", root, f"--mount={first}")
        command("local", "up", root, f"--mount={second}")
        processes = partial(of_cluster, work / "cluster")
        yield System(first, second, remount, processes, pack, partial(dfs_snapshot, as_client))
    finally:
        command("local", "down", root, "--force", "--purge", "--yes")


def encrypt_all(as_client: Callable[..., None]) -> None:
    """Give the root a storage class with a key. The servers share the client's folder of keys."""
    as_client("class", "key", "bench")
    as_client("class", "create", "secret", "--key=bench")
    as_client("class", "set", "secret", "/")


@contextmanager
def with_key(work: Path) -> Iterator[System]:
    """Like `dfs`, with all files in a class with a key."""
    words, environment, code = dfs_command(None)
    config = f"--config={work}/cluster/client.toml"
    with dfs(work) as made:
        encrypt_all(partial(run, *words, config, environment=environment, cwd=code))
        yield made


@contextmanager
def with_second_disks(work: Path, commit: str | None) -> Iterator[System]:
    """Like `dfs`, with a second disk in each server. It is too small for data. Needs root."""
    words, environment, code = dfs_command(commit)
    command = partial(run, *words, "local", environment=environment, cwd=code)
    disk, root = work / "second-disk", work / "cluster"
    disk.mkdir(parents=True)
    run("mount", "-t", "tmpfs", "-o", "size=1M", "tmpfs", disk)
    try:
        command("up", f"--root={root}")
        command("down", f"--root={root}")
        for config in root.glob("chunkserver-*.toml"):
            added = f'data_dirs = ["{disk / config.stem}", '
            config.write_text(config.read_text().replace("data_dirs = [", added))
        with dfs(work, commit) as made:
            yield made
    finally:
        run("umount", disk)


@contextmanager
def moosefs(work: Path, peers: Path) -> Iterator[System]:
    """A master and three chunkservers, in a network of their own."""
    nice = os.environ.get("NICE", "0")
    enter = ("nsenter", f"--net={work}/peer/netns", "mfsmount", *MOOSEFS_MASTER)
    mount = partial(run, *enter, "-o", f"mfsnice={nice}")
    with by_script(peers / "moosefs.sh", work, NICE=nice) as system:
        second = work / "second"
        second.mkdir()
        mount(second)

        def remount() -> None:
            run("umount", system.first)
            mount(system.first)

        def processes() -> Serving:
            """The script knows only the mount that it made itself."""
            servers = {one: role for one, role in system.serving().items() if role != "client"}
            return servers | of_mount(system.first)

        try:
            yield System(system.first, second, remount, processes)
        finally:
            run("umount", second)


@contextmanager
def by_script(script: Path, work: Path, **settings: str) -> Iterator[System]:
    """A peer that `SCRIPT up|down MOUNT` starts and stops."""
    environment = {**os.environ, **settings, "PEER_STATE": str(work / "peer")}
    mount = work / "first"
    try:
        run(script, "up", mount, environment=environment)
        yield System(mount, processes=partial(of_peer, script, mount, environment))
    finally:
        run(script, "down", mount, environment=environment)


@contextmanager
def local(work: Path) -> Iterator[System]:
    """One directory is as good as two mounts."""
    yield System(work, work)
