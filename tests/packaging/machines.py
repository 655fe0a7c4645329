"""Machines for playing what an administrator does: containers that systemd boots and shuts down.

A root file system begins as a copy of this machine's (an overlay in memory), without its services
and data. All machines are joined by a bridge, and nothing else can be reached. Commands are typed
into one root shell per machine, which systemd treats like a login session. `scp` is a stand-in that
copies between the root file systems.

Nothing in a machine can restart or change the real one. It has namespaces and a cgroup of its own,
no block devices, read-only /sys and /proc/sys, and none of the capabilities in `DROPPED`. Whoever
makes machines runs in namespaces of its own, too (`play`), and all processes end with it.
"""

import os
import shutil
import signal
import stat
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from dfs.daemon.mountinfo import mount_table
from tests.packaging.isolation import isolated
from tests.waiting import until

ROOT = Path(__file__).parents[2]
LAYERS = Path("/mnt")
SYSTEMD = "/lib/systemd/systemd"
PATIENCE_S = 240.0
NETWORKD, IFUPDOWN = "systemd-networkd", "ifupdown"
CGROUP, PACKAGES = "DFS_TEST_CGROUP", "DFS_TEST_PACKAGES"  # variables that `play` sets
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LOG = "/var/log/typed"
DROPPED = "sys_boot sys_time sys_module sys_rawio mknod syslog wake_alarm audit_control audit_read"
EMPTIED = (
    *("root", "home", "tmp", "srv", "mnt", "var/tmp", "var/log", "var/lib/dpkg/updates"),
    *("etc/systemd/system", "etc/systemd/network", "etc/init.d", "etc/network/interfaces.d"),
    *(f"etc/rc{level}.d" for level in "0123456S"),
)
MASKED = (
    *("getty.target", "console-getty.service", "systemd-logind.service", "ifupdown-pre.service"),
    *("systemd-binfmt.service", "proc-sys-fs-binfmt_misc.automount", "dev-hugepages.mount"),
    *("systemd-random-seed.service", "systemd-remount-fs.service", "dev-mqueue.mount"),
    *(f"sys-{name}.mount" for name in ("kernel-config", "kernel-debug", "kernel-tracing")),
    *("sys-fs-fuse-connections.mount", "systemd-journald-audit.socket"),
)
DEVICES = ("null", "zero", "full", "random", "urandom", "tty", "fuse")
SCP = """#!/bin/sh
to=${3#*:} host=${3%%:*}
cp -p "$2" "/machines/${host##*.}$to"
"""
IN_CGROUP = 'echo $$ >"$0/cgroup.procs" && exec "$@"'
# Runs as process 1 of the new namespaces, in the machine's root directory.
BOOT = f"""
test $$ = 1
mount --make-rprivate /
mount -t proc proc proc
for path in proc/sys proc/sysrq-trigger; do
    if [ -e $path ]; then mount --bind $path $path; mount -o remount,bind,ro $path; fi
done
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for name in {" ".join(DEVICES)}; do cp -a /dev/$name dev/; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
for other in machines/*; do mount --bind {LAYERS}/${{other#*/}}/root $other; done
pivot_root . mnt
umount -l /mnt
mount --make-rshared / # systemd does this on a real machine, and not in a container
exec env -i container=other "$@" {SYSTEMD}
"""


def run(*command: object) -> str:
    words = [str(word) for word in command]
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


class Machine:
    """One machine and its root shell."""

    def __init__(self, number: int, networking: str, keeps: str = "") -> None:
        dropped = ",".join(f"-{name}" for name in DROPPED.split() if name != keeps)
        self._confined = "setpriv", "--bounding-set", dropped
        self.number, self.root = number, LAYERS / str(number) / "root"
        self.network, self._networking = "10.0.0", networking
        self._cgroup = Path(os.environ[CGROUP], str(number))
        self._link = self._namespace = f"to{number}"
        self.is_on = False
        self._configure()

    def _configure(self) -> None:
        self.write("/etc/machine-id", f"{self.number:032x}\n")
        self.write("/etc/hostname", f"machine-{self.number}\n")
        self.write("/etc/fstab", "")
        # Nothing can be fetched from here, and nobody reads the index of the manual.
        self.write("/etc/apt/apt.conf.d/99-packaging", "APT::Install-Recommends no;\n")
        (self.root / "var/lib/man-db/auto-update").unlink(missing_ok=True)
        self.write("/usr/local/bin/scp", SCP).chmod(0o755)
        (self.root / "var/log/journal").mkdir()
        for unit in MASKED:
            (self.root / "etc/systemd/system" / unit).symlink_to("/dev/null")
        units = ["remote-fs.target", "systemd-networkd", "systemd-networkd-wait-online"]
        if self._networking == IFUPDOWN:
            unpack = (
                'dpkg --fsys-tarfile "$0"/ifupdown_*.deb | tar -x --keep-directory-symlink -C "$1"'
            )
            run("sh", "-c", unpack, os.environ[PACKAGES], self.root)
            units[1:] = ["networking"]
        self._write_address()
        run("systemctl", "--quiet", "--root", self.root, "enable", *units)

    def _write_address(self) -> None:
        address = f"{self.network}.{self.number}/24"
        if self._networking == IFUPDOWN:
            text = (
                f"auto lo eth0\niface lo inet loopback\niface eth0 inet static\naddress {address}"
            )
            self.write("/etc/network/interfaces", f"{text}\n")
        else:
            text = f"[Match]\nName=eth0\n[Network]\nAddress={address}\nLinkLocalAddressing=no\n"
            self.write("/etc/systemd/network/eth0.network", text)

    def write(self, path: str, text: str) -> Path:
        """Write a file of its root file system."""
        file = self.root / path[1:]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    # -- power

    def switch_on(self) -> None:
        """Begin to boot. The first command waits until that is over."""
        run("ip", "netns", "add", self._namespace)
        peer = (
            "name",
            "eth0",
            "address",
            f"02:00:00:00:00:{self.number:02}",
            "netns",
            self._namespace,
        )
        run("ip", "link", "add", self._link, "type", "veth", "peer", *peer)
        run("ip", "link", "set", self._link, "master", "bridge", "up")
        self._cgroup.mkdir()
        network = "nsenter", f"--net=/run/netns/{self._namespace}"
        apart = (
            "unshare",
            "--mount",
            "--pid",
            "--uts",
            "--ipc",
            "--cgroup",
            "--fork",
            "--kill-child",
        )
        command = ["sh", "-c", IN_CGROUP, str(self._cgroup), *network, *apart]
        command += ["sh", "-ec", BOOT, "boot", *self._confined]
        self._power = subprocess.Popen(command, cwd=self.root, stdin=subprocess.DEVNULL)
        self._shell: subprocess.Popen[str] | None = None
        self.is_on = True

    def shut_down(self) -> None:
        """Begin an orderly shutdown."""
        self.type("systemctl --no-block poweroff")

    def wait_until_off(self) -> None:
        self._power.wait(PATIENCE_S)
        with suppress(subprocess.CalledProcessError):  # it may be gone with its namespace
            run("ip", "link", "delete", self._link)
        self._clear_away()

    def reboot(self) -> None:
        self.type("systemctl --no-block reboot")
        self.wait_until_off()
        self.switch_on()

    def switch_off(self) -> None:
        """End it as a power cut does: the others hear nothing of it, and then all is gone."""
        run("ip", "link", "delete", self._link)
        os.kill(self._first_process(), signal.SIGKILL)
        self._power.wait(PATIENCE_S)
        self._clear_away()

    def _clear_away(self) -> None:
        if self._shell is not None:
            self._shell.wait(PATIENCE_S)
        run("ip", "netns", "delete", self._namespace)
        _remove_cgroup(self._cgroup)
        self.is_on = False

    def _first_process(self) -> int:
        return int(run("pgrep", "--parent", self._power.pid))

    # -- hardware

    def plug(self, how: str) -> None:
        """Its network cable: `up` or `down`."""
        run("ip", "link", "set", self._link, how)

    def renumber(self, network: str) -> None:
        """Give it the same address in another network. Nobody answers at the old addresses."""
        self.network = network
        self._write_address()
        self.type(f"ip address flush dev eth0; ip address add {network}.{self.number}/24 dev eth0")
        self.type("ip route add default dev eth0")

    @contextmanager
    def new_disk(self, size_bytes: int) -> Iterator[str]:
        """The device of an empty disk in memory. It lasts for as long as it is in use."""
        with tempfile.NamedTemporaryFile(dir=LAYERS) as file:
            file.truncate(size_bytes)
            device = run("losetup", "--find", "--show", file.name)
        try:
            self.seen(device).unlink(missing_ok=True)
            os.mknod(self.seen(device), stat.S_IFBLK | 0o600, os.stat(device).st_rdev)
            yield device
        finally:
            run("losetup", "--detach", device)

    # -- its shell

    def _logged_in(self) -> subprocess.Popen[str]:
        if self._shell is None:
            until(lambda: (self._cgroup / "init.scope").exists(), PATIENCE_S)
            until(self.seen("/run/systemd/private").exists, PATIENCE_S)
            cgroup = str(self._cgroup / "init.scope")
            enter = "nsenter", f"--target={self._first_process()}", "--all", "--root", "--wd"
            session = "--scope", "--quiet", "-p", "After=systemd-user-sessions.service"
            shell = "systemd-run", *session, "-p", "SendSIGHUP=yes", "bash", "-e"
            self._shell = subprocess.Popen(
                ["sh", "-c", IN_CGROUP, cgroup, *enter, *self._confined, *shell],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env={"PATH": PATH, "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"},
            )
            self.type("cd /root; systemctl is-system-running --wait || true")
        return self._shell

    def seen(self, path: str) -> Path:
        """What is at that path on this machine, its mounts included."""
        return Path(f"/proc/{self._first_process()}/root{path}")

    def type(self, text: str) -> None:
        """Have the shell run it; a failure ends the shell."""
        self._send(f"{{\n{text}\n}} >>{LOG} 2>&1 </dev/null")

    def _send(self, line: str) -> None:
        with suppress(BrokenPipeError):  # the next question notices
            print(line, file=self._logged_in().stdin, flush=True)

    def wait(self) -> None:
        """Until all that was typed is done."""
        assert self.ask("echo done") == "done"

    def do(self, text: str) -> None:
        self.type(text)
        self.wait()

    def ask(self, text: str) -> str:
        """Return the line that a command prints."""
        self._send(f"{{ {text}; }} </dev/null")
        answer = self._logged_in().stdout.readline()
        assert answer, f"a command has failed on machine {self.number}"
        return answer.strip()

    def journal(self, *options: str) -> str:
        """What its services have logged, also before the last boot."""
        directory = self.root / "var/log/journal"
        return run("journalctl", "--quiet", "-D", directory, "-o", "short-precise", *options)

    def tell(self) -> None:
        """Print what its commands, mounts and services said last."""
        for path in filter(Path.exists, [self.root / LOG[1:], *self.root.glob("var/log/dfs/*")]):
            print(f"--- machine {self.number}, {path.name}\n{path.read_text()[-2000:]}")
        print(f"--- machine {self.number}, journal\n{self.journal('-n', '80')}", flush=True)


@contextmanager
def made(
    numbers: Iterable[int], networking: str = NETWORKD, keeps: str = ""
) -> Iterator[dict[int, Machine]]:
    """Running machines with these numbers. After a failure they tell what they have logged.

    `keeps` is a capability that they need, as containerd needs mknod.
    """
    assert os.getpid() == 1, "machines are made only within `play`"
    numbers = list(numbers)
    _make_roots(numbers)
    run("ip", "link", "add", "bridge", "type", "bridge")
    run("ip", "link", "set", "bridge", "up")
    on = {number: Machine(number, networking, keeps) for number in numbers}
    for machine in on.values():
        machine.switch_on()
    try:
        yield on
    except BaseException:
        for machine in on.values():
            machine.tell()
        raise


def _make_roots(numbers: list[int]) -> None:
    """In memory, since a layer may not lie in what is below it."""
    run("mount", "--make-rprivate", "/")
    for path in (LAYERS, "/run"):
        run("mount", "-t", "tmpfs", "tmpfs", path)
    for number in numbers:
        directory = LAYERS / str(number)
        upper = directory / "upper"
        for path in (directory / "work", directory / "root", *(upper / name for name in EMPTIED)):
            path.mkdir(parents=True)
        for name in EMPTIED:
            os.setxattr(upper / name, "trusted.overlay.opaque", b"y")
        for name in ("tmp", "var/tmp"):
            (upper / name).chmod(0o1777)
        for other in numbers:
            (upper / "machines" / str(other)).mkdir(parents=True)
        layers = f"lowerdir=/,upperdir={upper},workdir={directory}/work"
        run("mount", "-t", "overlay", "overlay", "-o", layers, directory / "root")


def give(machines: Iterable[Machine], package: Path) -> None:
    """Copy the package to each of them, in place of any earlier one."""
    for machine in machines:
        for earlier in (machine.root / "root").glob("dfs_*.deb"):
            earlier.unlink()
        shutil.copy(package, machine.root / "root")


# -- on the real machine


def _cgroups() -> str | None:
    return next((found.mountpoint for found in mount_table() if found.kind == "cgroup2"), None)


def can_boot() -> bool:
    """Whether this machine has what machines need, besides what `test_package` checks."""
    cgroups, has_programs = _cgroups(), os.path.exists(SYSTEMD) and bool(shutil.which("ip"))
    return has_programs and cgroups is not None and os.access(cgroups, os.W_OK)


def _remove_cgroup(cgroup: Path) -> None:
    until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text())
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)


def play(module: str, *arguments: object) -> None:
    """Run a module that makes machines, and clear up after it. It must succeed."""
    cgroup = Path(tempfile.mkdtemp(prefix="dfs-machines-", dir=_cgroups()))
    command = isolated(sys.executable, "-u", "-m", module, *arguments)
    try:
        with tempfile.TemporaryDirectory() as packages:
            fetch = "apt-get", "-qq", "-o", "APT::Sandbox::User=root", "download", IFUPDOWN
            subprocess.run(fetch, cwd=packages, check=True)
            variables = os.environ | {CGROUP: str(cgroup), PACKAGES: packages}
            assert subprocess.run(command, cwd=ROOT, env=variables, check=False).returncode == 0
    finally:
        _remove_cgroup(cgroup)
