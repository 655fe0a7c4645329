"""Adds a shard on the machines of the installation: `machines.play(THIS, DEB)`.

Machine 4 mounts one volume of that shard with a credential, so shard 0 knows nothing of its mount.
"""

import sys
from pathlib import Path

from tests.packaging import machines
from tests.packaging.install import SAFE, install, mount, prepare
from tests.packaging.machines import Machine
from tests.packaging.page import SHARDS
from tests.packaging.shutdowns import CLIENT, Site


def a_volume_is_bound_to_its_region(on: dict[int, Machine]) -> None:
    on[1].do("""
        dfs volume create /clinic --region eu
        echo hello >/mnt/dfs/clinic/first && sync /mnt/dfs/clinic/first
        dfs volume list --shard 1 | grep clinic
        dfs credential create nurse --volume /clinic --client-config /srv/client.toml
        scp -p /srv/client.toml 10.0.0.4:/etc/dfs/client.toml
        scp -p /srv/nurse.key 10.0.0.4:/etc/dfs/nurse.key
    """)
    on[2].do("grep hello /mnt/dfs/clinic/first")
    mount(on[CLIENT])
    on[CLIENT].do("grep hello /mnt/dfs/first")


def a_killed_master_is_restarted(machine: Machine) -> None:
    machine.do(f"""
        before=$(systemctl show -P MainPID dfs-master@1)
        systemctl kill -s KILL dfs-master@1
        until systemctl show -P MainPID dfs-master@1 | grep -vx -e 0 -e $before; do sleep 0.5; done
        {SAFE}
    """)


def a_power_off_waits_for_a_mount_of_that_shard_alone(on: dict[int, Machine]) -> None:
    site = Site(on)
    site.start_saver(site.client, delay_s=20)
    for machine in on.values():
        machine.shut_down()
    for machine in on.values():
        machine.wait_until_off()
    for machine in on.values():
        machine.switch_on()
    on[1].do(f"{SAFE}; cmp /root/data /mnt/dfs/clinic/file-0; dfs fsck")


def the_removal_of_the_package_stops_them(machine: Machine) -> None:
    machine.do("""
        rm -f /usr/sbin/policy-rc.d  # inherited from a Docker image, it keeps units running
        dpkg --purge dfs
        test "$(systemctl show -P MainPID dfs-master@1)" = 0
        test -d /var/lib/dfs/master-1
    """)


def main(package: str) -> None:
    with machines.made(range(1, CLIENT + 1)) as on:
        machines.give(on.values(), Path(package))
        install(on)
        install(on, SHARDS)
        prepare(on, CLIENT)
        a_volume_is_bound_to_its_region(on)
        a_killed_master_is_restarted(on[2])
        a_power_off_waits_for_a_mount_of_that_shard_alone(on)
        the_removal_of_the_package_stops_them(on[3])


if __name__ == "__main__":
    main(*sys.argv[1:])
