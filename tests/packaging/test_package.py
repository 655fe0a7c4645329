"""The Debian package is built, installed, used and removed, in a copy of this machine's files."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from tests.packaging import machines
from tests.packaging.isolation import isolated
from tests.support.packages import ROOT, is_possible, pins

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(needs="containers with Debian and systemd"),
    pytest.mark.timeout(1200),
    pytest.mark.xdist_group("package"),  # it is built once
]

# As on a machine of its own: what it installs is gone with the namespace.
IN_A_COPY = """
mount --make-rprivate /
mount -t tmpfs tmpfs /mnt
mkdir /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work /mnt/root
mount --rbind /dev /mnt/root/dev
mount -t proc proc /mnt/root/proc
mount -t tmpfs tmpfs /mnt/root/run
cp "$0" /mnt/root/root/
exec env -u TMPDIR chroot /mnt/root bash -euxc "$1"
"""
LIFE = """
cd /root
export PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive
apt-get install -y --no-install-recommends ./dfs_*.deb
dfs --version
test "$(command -v dfs)" = /usr/bin/dfs
test "$(stat -c %U /var/lib/dfs)" = dfs
test -f /usr/share/doc/dfs/docs/operate/operations.md
test -f /usr/share/man/man1/dfs-mount.1.gz
test -x /sbin/umount.fuse.dfs
test -f /usr/share/bash-completion/completions/dfs
/usr/lib/dfs/bin/python3 -c 'import fuse._calls, fuse._runs, master.server, chunkserver.server'
/usr/lib/dfs/bin/python3 -c 'import chunkserver.lanes.compiled, fuse.lanes._native'
/usr/lib/dfs/bin/python3 -c 'import dfs.gateway.s3.process, dfs.gateway.web.process'
/usr/lib/dfs/bin/python3 -c 'import PIL.Image, PIL._webp'
units="master master@1 chunkserver chunkserver@1 mirror@1 s3 web notify linger mount@mnt-dfs"
! command -v systemd-analyze || systemd-analyze verify --man=no $(printf 'dfs-%s.service ' $units)
echo mine >/etc/dfs/key
echo data >/var/lib/dfs/data
dpkg --remove dfs
test ! -e /usr/bin/dfs
dpkg --purge dfs
test "$(cat /etc/dfs/key /var/lib/dfs/data)" = "$(printf 'mine\\ndata')"
test ! -e /etc/default/dfs-s3
"""


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if not is_possible():
        pytest.skip("needs root on Debian, its packages, and overlay mounts")
    built = tmp_path_factory.mktemp("package")
    subprocess.run([str(ROOT / "packaging" / "build"), str(built)], check=True)
    return next(built.glob("dfs_*.deb"))


def test_it_is_installed_and_removed_and_data_stays(package: Path) -> None:
    command = isolated("bash", "-ec", IN_A_COPY, package, LIFE)
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-4000:]


def test_it_has_exactly_the_pinned_libraries(package: Path) -> None:
    listing = subprocess.run(["dpkg", "--contents", package], capture_output=True, check=True)
    found = re.findall(
        r"site-packages/([^/]+)-([^/-]+)\.dist-info/$", listing.stdout.decode(), re.M
    )
    assert {canonicalize_name(name): version for name, version in found if name != "dfs"} == pins()


needs_systemd = pytest.mark.skipif(not machines.can_boot(), reason="needs systemd, ip and cgroup2")


@needs_systemd
def test_the_installation_page_leads_to_a_cluster_whose_units_work(package: Path) -> None:
    machines.play("tests.packaging.services", package)


@needs_systemd
def test_a_second_shard_shares_the_machines(package: Path) -> None:
    machines.play("tests.packaging.shards", package)


@needs_systemd
@pytest.mark.skipif(not shutil.which("vault"), reason="vault is not installed")
def test_the_units_reach_a_key_management_service(package: Path) -> None:
    machines.play("tests.packaging.key_management", package)


@needs_systemd
def test_reboots_and_power_offs_lose_nothing(package: Path) -> None:
    machines.play("tests.packaging.shutdowns", package, machines.IFUPDOWN)


@needs_systemd
def test_systemd_networkd_also_keeps_the_network_for_the_last_writes(package: Path) -> None:
    events = "reboot_after_mounting_in_a_session", "power_off_all_at_once"
    machines.play("tests.packaging.shutdowns", package, machines.NETWORKD, *events)
