"""Installs the package DEB on three machines, and tries its units: `machines.play(THIS, DEB)`."""

import json
import shutil
import sys
from ctypes.util import find_library
from pathlib import Path

from PIL import Image

from tests.packaging import machines
from tests.packaging.install import SAFE, install
from tests.packaging.machines import Machine
from tests.packaging.page import LARGE_MACHINES, blocks
from tests.support import documents
from tests.waiting import until

PASSWORD = "a long password"
HEIC = machines.ROOT / "tests/gateway/web/red-blue.heic"


def servers_are_confined_and_restarted(machine: Machine) -> None:
    machine.do("""
        chunkserver=$(systemctl show -P MainPID dfs-chunkserver)
        grep 'Seccomp:.*2' /proc/$chunkserver/status
        head -c 100M /dev/urandom >/mnt/dfs/large && sync /mnt/dfs/large
        kill -9 $chunkserver
        until [ "$(systemctl show -P NRestarts dfs-chunkserver)" = 1 ]; do sleep 0.1; done
        dfs cat /large | cmp - /mnt/dfs/large
    """)


def servers_reload_with_what_the_package_depends_on(machine: Machine) -> None:
    machine.do("systemctl reload dfs-master dfs-chunkserver")
    owner = machine.ask("dpkg --search /bin/kill || dpkg --search /usr/bin/kill").partition(":")[0]
    assert owner in machine.ask("dpkg-query -W -f '${Depends}\\n' dfs").split(", ")


def a_mount_outlives_an_upgrade_and_its_process(machine: Machine) -> None:
    machine.do("dpkg --install dfs_*.deb; grep hello /mnt/dfs/first")
    described = (
        "from fuse.lifecycle.mountpoints import describe; print(describe('/mnt/dfs')['pid'])"
    )
    machine.do(f"""
        kill -9 $(/usr/lib/dfs/bin/python3 -c "{described}")
        until grep hello /mnt/dfs/first; do sleep 0.1; done
        until systemctl show -P After mnt-dfs.mount | grep network.target; do sleep 0.1; done
    """)


def umount_does_what_it_does_elsewhere(machine: Machine) -> None:
    """For a busy mount, a bound one, a lazy unmount, and the mount of a killed process."""
    assert "busy" in machine.ask("(cd /mnt/dfs; umount /mnt/dfs 2>&1 || true)")
    machine.do("""
        mkdir /mnt/bound /mnt/dfs/part; touch /mnt/file
        mount --bind /mnt/dfs/part /mnt/bound; mount --bind /mnt/dfs/first /mnt/file
        timeout 60 umount /mnt/bound /mnt/file
        umount -l /mnt/dfs
        dfs mount /mnt/bound; systemctl kill -s KILL 'dfs-mount-*.scope'
        until ! ls /mnt/bound; do sleep 0.1; done; umount /mnt/bound
        mount /mnt/dfs
    """)
    assert machine.ask("findmnt -rn -t fuse.dfs -o TARGET | xargs") == "/mnt/dfs"


def the_mount_service_makes_its_directory(machine: Machine) -> None:
    machine.do("""
        systemctl start dfs-mount@srv-new-place
        grep hello /srv/new/place/first
        systemctl kill -s KILL dfs-mount@srv-new-place
        until [ "$(systemctl show -P NRestarts dfs-mount@srv-new-place)" = 1 ]; do sleep 0.1; done
        until grep hello /srv/new/place/first; do sleep 0.1; done
        systemctl stop dfs-mount@srv-new-place
    """)
    assert machine.ask("findmnt /srv/new/place || echo gone") == "gone"


def a_master_says_how_to_move_its_directory(machine: Machine) -> None:
    machine.do("""
        systemctl stop dfs-master
        cp -a /var/lib/dfs/master /srv/meta
        sed -i 's#/var/lib/dfs/master#/srv/meta#' /etc/dfs/master.toml
        systemctl start --no-block dfs-master
    """)
    until(lambda: "ReadWritePaths=/srv/meta" in machine.journal("-u", "dfs-master"))
    text = "[Service]\nReadWritePaths=/srv/meta\n"
    machine.do("mkdir /etc/systemd/system/dfs-master.service.d")
    machine.write("/etc/systemd/system/dfs-master.service.d/override.conf", text)
    machine.do(f"systemctl daemon-reload; systemctl restart dfs-master; {SAFE}")


def the_s3_gateway_starts(machine: Machine) -> None:
    machine.do("systemctl start dfs-s3; dfs s3 key create --uid 0; dfs s3 bucket list")


def the_web_gateway_makes_a_thumbnail(machine: Machine) -> None:
    machine.do(f"systemctl start dfs-web; echo {PASSWORD} | dfs user create ann --password-stdin")
    site = "http://127.0.0.1:8080"
    curl = f"curl -fsS --noproxy '*' -b jar -c jar -H 'Origin: {site}'"
    machine.do(f"{curl} -d name=ann -d 'password={PASSWORD}' {site}/login")
    names = ["picture.jpg", "picture.png"]
    for name in names:
        Image.new("RGB", (1600, 1200), "red").save(machine.root / "root" / name)
    if find_library("heif"):  # the package only recommends it
        names.append(Path(shutil.copy(HEIC, machine.root / "root")).name)
    for name in names:
        machine.do(f"install -m 644 {name} /mnt/dfs/home/ann/")
        file = json.loads(machine.ask(f"{curl} {site}/api/v1/files?path=/home/ann/{name}; echo"))
        machine.do(f"{curl} -o small {site}/api/v1/files/{file['file_id']}/thumbnail")
        with Image.open(machine.root / "root/small") as small:
            red, green, _ = small.convert("RGB").getpixel((0, 0))
            assert (small.width < 1600, red > 200, green < 50) == (True, True, True)


def the_search_service_reads_a_document(machine: Machine) -> None:
    (machine.root / "root/offer.docx").write_bytes(documents.word("a walrus"))
    machine.do("install -m 600 offer.docx /mnt/dfs/; systemctl start dfs-search")
    machine.do("timeout 60 sh -c 'until dfs search walrus | grep offer.docx; do sleep 1; done'")
    machine.do("systemctl stop dfs-search; dfs search forget")


def the_mirror_service_serves_a_second_site(machine: Machine) -> None:
    machine.do("""
        (umask 077; dfs mirror key >/etc/dfs/link.key)
        echo 'DFS_MIRROR_OPTIONS="--peer 127.0.0.1:7011"' >/etc/default/dfs-mirror
        systemctl enable --now dfs-mirror
        dfs local up --root /srv/b --mount /srv/second --masters 1 --chunkservers 1
        b="dfs --config /srv/b/client.toml mirror"
        systemd-run -u b $b run --listen :7011 --peer 127.0.0.1:7010 --link-key /etc/dfs/link.key
        $b follow
        until grep hello /srv/second/first; do sleep 0.5; done
        systemctl reload dfs-mirror; systemctl kill -s KILL dfs-mirror
        echo again >/mnt/dfs/second
        until grep again /srv/second/second; do sleep 0.5; done
        systemctl disable --now dfs-mirror; systemctl stop b
        dfs local down --root /srv/b; dfs mirror end
    """)


def a_server_for_each_disk_takes_over(machine: Machine) -> None:
    """It ends with the removal of the package."""
    machine.do("""
        echo 'machine = "machine-3"' >>/etc/dfs/chunkserver.toml
        systemctl restart dfs-chunkserver
    """)
    machine.do(blocks(LARGE_MACHINES)[0].text)
    machine.do(f"""
        until [ "$(dfs node list | grep -c machine-3)" = 3 ]; do sleep 0.5; done
        dfs node drain 3 --wait
        before=$(systemctl show -P MainPID dfs-chunkserver@2)
        systemctl restart 'dfs-chunkserver@*'
        test "$(systemctl show -P MainPID dfs-chunkserver@2)" != $before
        {SAFE}
        systemctl stop dfs-chunkserver dfs-master dfs-linger
        dpkg --install dfs_*.deb
        until systemctl is-active dfs-linger; do sleep 0.1; done
        systemctl show -P After dfs-linger | grep dfs-chunkserver@2
        rm /etc/dfs/chunkserver.toml /etc/dfs/master.toml
        dfs linger --timeout 1 || test $? = 1
        rm -f /usr/sbin/policy-rc.d  # inherited from a Docker image, it keeps units running
        dpkg --remove dfs
        test "$(systemctl show -P MainPID dfs-chunkserver@2)" = 0
    """)


CHECKS = (
    servers_are_confined_and_restarted,
    servers_reload_with_what_the_package_depends_on,
    a_mount_outlives_an_upgrade_and_its_process,
    umount_does_what_it_does_elsewhere,
    the_mount_service_makes_its_directory,
    a_master_says_how_to_move_its_directory,
    the_s3_gateway_starts,
    the_web_gateway_makes_a_thumbnail,
    the_search_service_reads_a_document,
    the_mirror_service_serves_a_second_site,
    a_server_for_each_disk_takes_over,
)


def main(package: str) -> None:
    with machines.made((1, 2, 3)) as on:
        machines.give(on.values(), Path(package))
        install(on)
        for check in CHECKS:
            print(check.__name__)
            check(on[3])


if __name__ == "__main__":
    main(*sys.argv[1:])
