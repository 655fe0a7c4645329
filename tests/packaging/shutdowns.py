"""Reboots and powers off machines while they write: `machines.play(THIS, DEB, NETWORKING)`.

The machines 1 to 3 are installed as docs/operate/install.md says, and 4 only mounts. Nothing calls
fsync. A *saver* is a service that needs the mount, and writes its state some seconds into its stop.
"""

import itertools
import os
import sys
import time
from pathlib import Path

from tests.packaging import machines
from tests.packaging.install import SAFE, install, mount, prepare
from tests.packaging.machines import Machine
from tests.whole.writer import Writer

CLIENT = 4
DATA_BYTES = 20 << 20
SAVER = """\
[Unit]
RequiresMountsFor=/mnt/dfs
[Service]
RemainAfterExit=yes
ExecStart=/bin/true
ExecStop=/bin/sh -c 'sleep {delay_s}; cp /root/data /mnt/dfs/{name}'
"""
HELPER = "/usr/sbin/umount.fuse.dfs"
OF_README = "/etc/dfs/client.toml /mnt/dfs fuse.dfs _netdev,noexec 0 0\n"
WITHOUT_NETDEV = "/etc/dfs/client.toml /mnt/dfs dfs defaults 0 0\n"


class Site:
    """The machines, and the files that have to be whole."""

    def __init__(self, on: dict[int, Machine]) -> None:
        self.on, self.client, self.data = on, on[CLIENT], os.urandom(DATA_BYTES)
        self._names = (f"file-{number}" for number in itertools.count())
        self._due: list[str] = []
        for machine in on.values():
            (machine.root / "root/data").write_bytes(self.data)

    def _name(self) -> str:
        self._due.append(next(self._names))
        return self._due[-1]

    def copy(self, machine: Machine) -> None:
        machine.do(f"cp /root/data /mnt/dfs/{self._name()}")

    def start_saver(self, machine: Machine, delay_s: int = 3) -> None:
        unit = SAVER.format(name=self._name(), delay_s=delay_s)
        machine.write("/etc/systemd/system/saver.service", unit)
        machine.do("systemctl daemon-reload; systemctl start saver")

    def reboot_client(self, *, saves: bool = True) -> None:
        if saves:
            self.start_saver(self.client)
        self.copy(self.client)
        self.client.reboot()

    def check(self) -> None:
        self.on[1].do(SAFE)
        while self._due:
            name = self._due.pop()
            found = self.on[1].seen(f"/mnt/dfs/{name}").read_bytes()
            assert (name, len(found), found == self.data) == (name, DATA_BYTES, True)
        for machine in self.on.values():
            machine.wait()
            log = machine.journal()
            assert "ordering cycle" not in log
            assert "still mounted" not in log


def reboot_after_mounting_in_a_session(site: Site) -> None:
    site.reboot_client()


def reboot_after_mounting_at_boot(site: Site) -> None:
    site.reboot_client()


def cut_the_power_after_umount(site: Site) -> None:
    site.copy(site.client)
    site.client.do("umount /mnt/dfs")
    site.client.switch_off()
    site.client.switch_on()


def reboot_servers_while_a_client_writes(site: Site) -> None:
    """One at a time. They do not wait for that client, or `check` would find their complaint."""
    with Writer(site.client.seen("/mnt/dfs/writer")) as writer:
        site.on[2].do(f"systemctl restart dfs-master dfs-chunkserver; {SAFE}")
        assert "waiting for" not in site.on[2].journal("-u", "dfs-linger")
        for number in (2, 3):
            site.start_saver(site.on[number])
            site.copy(site.on[number])
            site.on[number].reboot()
            site.on[number].do(SAFE)
        assert writer.goes_on_to(writer.rounds + 1, machines.PATIENCE_S)
    writer.check_all()


def power_off_all_at_once(site: Site) -> None:
    """The client takes longest, so the servers have to wait for a mount that is not their own."""
    for number, machine in site.on.items():
        site.start_saver(machine, 15 if number == CLIENT else 3)
    site.copy(site.client)
    for machine in site.on.values():
        machine.shut_down()
    switch_on_again(site)


def power_off_one_after_the_other(site: Site) -> None:
    """The first server cannot know of the others. The second one sees that it is gone."""
    site.on[3].shut_down()
    site.on[3].wait_until_off()
    site.start_saver(site.client, 15)
    for number in (2, 1, CLIENT):
        site.on[number].shut_down()
    switch_on_again(site)


def switch_on_again(site: Site) -> None:
    """The client comes first. Without servers it has nothing to wait for when it unmounts."""
    running = [machine for machine in site.on.values() if machine.is_on]
    for machine in running:
        machine.wait_until_off()
    site.client.switch_on()
    site.client.do("timeout 50 umount /mnt/dfs; mount /mnt/dfs")
    for number in (1, 2, 3):
        site.on[number].switch_on()


def reboot_with_the_line_of_the_readme_and_no_helper(site: Site) -> None:
    """As after an installation with pip."""
    site.client.write("/etc/fstab", OF_README)
    site.client.do(f"mv {HELPER} /root/helper")
    site.client.reboot()
    site.reboot_client()
    site.client.do(f"mv /root/helper {HELPER}")


def reboot_with_a_line_without_netdev(site: Site) -> None:
    site.client.write("/etc/fstab", WITHOUT_NETDEV)
    site.client.reboot()
    site.reboot_client(saves=False)
    site.client.wait()
    site.client.write("/etc/fstab", "")
    site.client.reboot()


def reboot_after_dfs_mount(site: Site) -> None:
    site.client.do("dfs mount /mnt/dfs")
    site.reboot_client()


def reboot_with_the_mount_service(site: Site) -> None:
    site.client.do("systemctl start dfs-mount@mnt-dfs")
    site.reboot_client()


EVENTS = (
    reboot_after_mounting_in_a_session,
    reboot_after_mounting_at_boot,
    cut_the_power_after_umount,
    reboot_servers_while_a_client_writes,
    power_off_all_at_once,
    power_off_one_after_the_other,
    reboot_with_the_line_of_the_readme_and_no_helper,
    reboot_with_a_line_without_netdev,
    reboot_after_dfs_mount,
    reboot_with_the_mount_service,
)


def main(package: str, networking: str, *only: str) -> None:
    with machines.made(range(1, CLIENT + 1), networking) as on:
        machines.give(on.values(), Path(package))
        install(on)
        prepare(on, CLIENT)
        mount(on[CLIENT])
        site = Site(on)
        for event in EVENTS:
            if not only or event.__name__ in only:
                began = time.monotonic()
                event(site)
                site.check()
                print(f"{event.__name__}: {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
