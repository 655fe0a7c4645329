"""Other processes of this machine, as /proc shows them.

A pid is valid only in its own pid namespace, and only until another process gets it. A mount's
process may run in a namespace of its own (a container). It then sees neither the programs that use
the mount nor the one that unmounts it. So two rules hold:
- The kernel names callers by their pids in the mount's namespace, and by 0 if they are outside of
  it. The mount looks them up in /proc only if that shows the same namespace (`shows_own_pids`).
- A mount describes its process by an `Identity`. Other programs signal a process, or wait for it,
  only if it has exactly that identity.
"""

import os
import select
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path

_START_TIME = 19  # field of /proc/PID/stat, counted from the one after the name
_EXIT_CHECK_S = 1.0


@dataclass(frozen=True, slots=True)
class Identity:
    """Identifies one process of this machine."""

    pid: int  # in its own namespace
    namespace: str  # "pid:[NUMBER]"
    started_ticks: int  # since the machine has started

    def as_dict(self) -> dict[str, str | int]:
        """The fields for the mount's description of itself."""
        return asdict(self)


@cache
def shows_own_pids() -> bool:
    """Whether /proc shows the pid namespace of this process.

    A container may see the host's /proc.
    """
    try:
        status = Path("/proc/self/status").read_text(errors="replace")
    except OSError:  # /proc shows a namespace that does not contain this process
        return False
    return len(_field(status, "NSpid").split()) <= 1  # no such line: the kernel has no namespaces


def groups_of(pid: int, uid: int, gid: int) -> frozenset[int] | None:
    """The supplementary groups of a process that acts as that user and group.

    None if they cannot be known: the process cannot be seen, or acts for another user, as the
    kernel's NFS server does.
    """
    if not pid or not shows_own_pids():
        return None
    try:
        status = Path(f"/proc/{pid}/status").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return None
    acts_as = tuple(int(_field(status, name).split()[-1]) for name in ("Uid", "Gid"))
    return frozenset(map(int, _field(status, "Groups").split())) if acts_as == (uid, gid) else None


def process_of(thread: int) -> int:
    """The process to which a thread belongs; 0 if it cannot be seen, or is the kernel's own."""
    if not thread or not shows_own_pids():
        return 0
    try:
        status = Path(f"/proc/{thread}/status").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return 0
    return int(_field(status, "Tgid")) if _field(status, "VmSize") else 0


def process_group_of(thread: int) -> int:
    """The thread's process group; 0 if it cannot be seen."""
    try:
        return os.getpgid(thread) if thread > 0 else 0
    except OSError:
        return 0


def own_identity() -> Identity:
    """The identity of this process.

    If /proc does not show the process, nothing matches the result.
    """
    try:
        return identity_of("self")
    except OSError:
        return Identity(os.getpid(), "", 0)


def identity_of(pid: int | str) -> Identity:
    """The identity of the process with this pid in the namespace of /proc. Raises OSError."""
    fields = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
    status = Path(f"/proc/{pid}/status").read_text(errors="replace")
    own = _field(status, "NSpid").split() or [str(pid)]
    namespace = os.readlink(f"/proc/{pid}/ns/pid")
    return Identity(int(own[-1]), namespace, int(fields[_START_TIME]))


def watch(about: Mapping[str, str | int]) -> int | None:
    """A pidfd of the process that a mount has described.

    None if the process has ended, or cannot be seen from this namespace or by this user.
    """
    try:
        wanted = Identity(*(about[name] for name in Identity.__slots__))  # type: ignore[arg-type]
    except KeyError:  # a mount of an earlier version reports only its pid
        return None
    if not shows_own_pids():
        return None
    if os.readlink("/proc/self/ns/pid") == wanted.namespace:
        return _watch_one_of([wanted.pid], wanted)
    return _watch_one_of(map(int, filter(str.isdigit, os.listdir("/proc"))), wanted)


def wait_for_exit(pidfd: int, timeout_s: float) -> bool:
    """Return whether the process has exited within that time.

    A thread that waits for a hung disk keeps its process in the kernel. That counts as exited.
    """
    while timeout_s > 0:
        if select.select([pidfd], [], [], min(timeout_s, _EXIT_CHECK_S))[0] or _is_zombie(pidfd):
            return True
        timeout_s -= _EXIT_CHECK_S
    return False


def _is_zombie(pidfd: int) -> bool:
    try:
        pid = _field(Path(f"/proc/self/fdinfo/{pidfd}").read_text(), "Pid").strip()
        status = Path(f"/proc/{pid}/status").read_text(errors="replace")
    except OSError:  # it has just gone, which its pidfd will show
        return False
    return _field(status, "State").strip().startswith("Z")


def _watch_one_of(pids: Iterable[int], wanted: Identity) -> int | None:
    import dfs.runtime  # noqa: F401  (adds `os.pidfd_open`; `dfs sync` need not wait for it)

    for pid in pids:
        try:
            if identity_of(pid) != wanted:
                continue
            descriptor = os.pidfd_open(pid)
        except OSError:  # the process has just ended, or belongs to another user
            continue
        if _is_still(pid, wanted):
            return descriptor
        os.close(descriptor)
    return None


def _is_still(pid: int, wanted: Identity) -> bool:
    """Whether the pid still belongs to that process.

    Then a pidfd opened before belongs to it, too.
    """
    try:
        return identity_of(pid) == wanted
    except OSError:
        return False


def _field(status: str, name: str) -> str:
    """A line of /proc/PID/status; "" if it does not exist."""
    return status.partition(f"\n{name}:")[2].partition("\n")[0]
