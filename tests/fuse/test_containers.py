"""A mount whose process has a pid namespace of its own, as in a container.

It does not see who calls, and its pid means nothing outside.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from dfs.rules.namespace import acls
from dfs.rules.namespace.acls import AclEntry
from fuse.callers import processes
from fuse.callers.processes import Identity, identity_of, watch
from tests.fuse.processes import MountProcess, is_mounted, mount_process

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root makes namespaces and changes users"),
]
USER, OWN_GROUP, TEAM = 1234, 1234, 5678
PATIENCE_S = 60
ANY = 2**32 - 1  # what the kernel has for an id where there is none
FOR_THE_TEAM = acls.pack(
    (
        AclEntry(acls.OWNER, 7, ANY),
        AclEntry(acls.GROUP_OWNER, 0, ANY),
        AclEntry(acls.GROUP, 7, TEAM),
        AclEntry(acls.MASK, 7, ANY),
        AclEntry(acls.OTHERS, 0, ANY),
    )
)
NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child"]
# With a /proc of its own. Mounts made in it are seen outside, but for that one.
CONTAINER = [
    *("unshare", "--mount", "--propagation", "unchanged", "--pid", "--fork", "--kill-child"),
    *("sh", "-c", 'mount --make-private /proc && mount -t proc proc /proc && exec "$@"', "sh"),
]
AS_A_MEMBER = """
import os, sys, time
os.chdir(sys.argv[1])
failed = []
def do(name, *arguments, **more):
    try:
        getattr(os, name)(*arguments, **more)
    except OSError as error:
        failed.append(f"{name}: {error.strerror}")
do("close", os.open("new", os.O_CREAT | os.O_WRONLY, 0o640))
do("mkdir", "sub", 0o770)
do("mkdir", "other", 0o770)
do("rename", "new", "sub/new")
do("rename", "other", "sub/other")
do("link", "shared", "hard")
do("symlink", "a", "link")
do("mkfifo", "fifo")
do("truncate", "shared", 1)
do("utime", "shared")
do("setxattr", "shared", "user.a", b"1")
do("getxattr", "shared", "user.a")
do("removexattr", "shared", "user.a")
do("unlink", "hard")
do("chown", "sub/new", -1, TEAM)
do("chmod", "sub/new", 0o2750)
if os.stat("sub/new").st_mode & 0o7777 != 0o2750:
    failed.append("the setgid bit is gone")
do("rmdir", "sub/other")
print(*failed, sep="\\n", end="")
""".replace("TEAM", str(TEAM))


@pytest.fixture
def shared() -> Iterator[Path]:
    """A directory for all users; what is mounted below it in another mount namespace is seen."""
    with tempfile.TemporaryDirectory(prefix="dfs-container-") as name:
        subprocess.run(["mount", "--bind", name, name], check=True)
        try:
            subprocess.run(["mount", "--make-shared", name], check=True)
            os.chmod(name, 0o755)
            yield Path(name)
        finally:
            subprocess.run(["umount", name], check=True)


@pytest.fixture(params=[NAMESPACE, CONTAINER], ids=["proc of the host", "own proc"])
def contained(request: pytest.FixtureRequest, shared: Path) -> Iterator[MountProcess]:
    with mount_process(shared / "m", shared / "log", within=request.param) as process:
        yield process


def as_user(directory: Path, *groups: int) -> str:
    """What a program of that user, and of these groups besides, could not do there."""
    ended = subprocess.run(
        [sys.executable, "-c", AS_A_MEMBER, str(directory)],
        user=USER,
        group=OWN_GROUP,
        extra_groups=groups,
        capture_output=True,
        text=True,
        check=False,
        timeout=PATIENCE_S,
    )
    return ended.stdout + ended.stderr


@pytest.mark.parametrize("mode", [0o770, 0o2770])
def test_a_supplementary_group_counts_though_the_mount_cannot_see_it(
    contained: MountProcess, mode: int
) -> None:
    team = contained.mountpoint / "team"
    team.mkdir()
    (team / "shared").write_bytes(b"shared")
    os.chown(team / "shared", USER + 1, TEAM)
    (team / "shared").chmod(0o660)
    os.chown(team, 0, TEAM)
    team.chmod(mode)
    assert as_user(team, TEAM) == ""
    assert "Permission denied" in as_user(team, TEAM + 1)


def test_a_group_that_only_an_acl_names_counts_as_well(contained: MountProcess) -> None:
    directory = contained.mountpoint / "listed"
    directory.mkdir(0o700)
    (directory / "shared").touch()
    for path in (directory, directory / "shared"):
        os.setxattr(path, acls.ACCESS, FOR_THE_TEAM)
    assert as_user(directory, TEAM) == ""


def test_umount_ends_the_mount_and_waits_for_no_other_process(contained: MountProcess) -> None:
    (contained.mountpoint / "f").touch()
    command = "from fuse.unmounting import umount; umount()"
    ended = subprocess.run(
        [sys.executable, "-c", command, str(contained.mountpoint)],
        capture_output=True,
        text=True,
        check=False,
        timeout=PATIENCE_S,
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    assert not is_mounted(contained.mountpoint)
    assert contained.wait_end() == (0, "closed 1")


# -- finding a process again


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[str]]:
    """A process in a pid namespace of its own, which tells who it is."""
    script = (
        "import json, sys; from fuse.callers.processes import own_identity\n"
        "print(json.dumps(own_identity().as_dict()), flush=True); sys.stdin.read()"
    )
    with subprocess.Popen(
        [*NAMESPACE, sys.executable, "-c", script],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        yield process


def test_a_process_is_found_by_what_it_tells_in_another_namespace(
    sleeper: subprocess.Popen[str],
) -> None:
    assert sleeper.stdout is not None
    told = json.loads(sleeper.stdout.readline())
    assert told["pid"] == 1
    descriptor = watch(told)
    assert descriptor is not None
    with open(f"/proc/self/fdinfo/{descriptor}", encoding="ascii") as about:
        pids = next(line for line in about if line.startswith("NSpid:")).split()[1:]
    os.close(descriptor)
    assert pids[-1] == "1"
    assert len(pids) == 2
    sleeper.communicate()
    assert watch(told) is None


def test_no_other_process_is_taken_for_the_one_that_was_told() -> None:
    """This one has the pid, but another start, or another namespace."""
    here = identity_of(os.getpid())
    descriptor = watch(asdict(here))
    assert descriptor is not None
    os.close(descriptor)
    others: list[Identity] = [
        replace(here, started_ticks=here.started_ticks + 1),
        replace(here, namespace="pid:[1]"),
        replace(here, pid=os.getppid()),
    ]
    assert [watch(asdict(other)) for other in others] == [None] * len(others)
    assert watch({"pid": os.getpid()}) is None  # as mounts of earlier versions tell


def test_the_groups_of_who_acts_in_anothers_name_are_not_known() -> None:
    mine = processes.groups_of(os.getpid(), os.geteuid(), os.getegid())
    assert mine == frozenset(os.getgroups())
    assert processes.groups_of(os.getpid(), os.geteuid() + 1, os.getegid()) is None
    assert processes.groups_of(0, os.geteuid(), os.getegid()) is None
