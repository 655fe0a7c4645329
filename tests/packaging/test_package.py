"""The Debian package is built, installed, used and removed, in a copy of this machine's files."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Some containers allow no overlay, and some machines reach no packages.
TRIES = """
apt-get install --simulate debhelper >/dev/null
mount --make-rprivate /
mount -t tmpfs tmpfs /mnt
mkdir /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work /mnt/root
"""


def is_possible() -> bool:
    """Whether this machine can build the package and install it in a copy of itself."""
    if os.geteuid() != 0 or shutil.which("dpkg") is None:
        return False
    tried = ["unshare", "-mpf", "--kill-child", "bash", "-ec", TRIES]
    return subprocess.run(tried, capture_output=True, check=False).returncode == 0


pytestmark = [
    pytest.mark.mount,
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
exec chroot /mnt/root bash -euxc "$1"
"""
LIFE = """
cd /root
export PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive
apt-get install -y --no-install-recommends ./dfs_*.deb
dfs --version
test "$(command -v dfs)" = /usr/bin/dfs
test "$(stat -c %U /var/lib/dfs)" = dfs
test -f /usr/share/doc/dfs/docs/operations.md
test -f /usr/share/man/man1/dfs-mount.1.gz
test -f /usr/share/bash-completion/completions/dfs
/usr/lib/dfs/bin/python3 -c 'import fuse._calls, master.server, chunkserver.server, dfs.s3.process'
/usr/lib/dfs/bin/python3 -c 'import dfs.web.process, PIL.Image, PIL._webp, pi_heif, _pi_heif'
units="master chunkserver s3 web notify mount@mnt-dfs"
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
    isolated = ["unshare", "-mnpf", "--kill-child", "bash", "-ec", IN_A_COPY, str(package), LIFE]
    done = subprocess.run(isolated, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-4000:]


@pytest.mark.long
def test_the_installation_page_leads_to_a_mounted_cluster(package: Path) -> None:
    play = [sys.executable, "-m", "tests.packaging.play", str(package)]
    isolated = ["unshare", "-mnpf", "--kill-child", "--mount-proc", *play]
    done = subprocess.run(isolated, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-4000:]
