"""The pinned dependencies, and whether this machine can build the Debian package."""

import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
# Some containers allow no overlay, and some machines reach no packages.
TRIES = """
apt-get install --simulate debhelper >/dev/null
mount --make-rprivate /
mount -t tmpfs tmpfs /mnt
mkdir /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work /mnt/root
"""
PINS = ROOT / "packaging" / "constraints.txt"


def is_possible() -> bool:
    """Whether this machine can build the package and install it in a copy of itself."""
    if os.geteuid() != 0 or shutil.which("dpkg") is None:
        return False
    tried = ["unshare", "-mpf", "--kill-child", "bash", "-ec", TRIES]
    return subprocess.run(tried, capture_output=True, check=False).returncode == 0


def pins() -> dict[str, str]:
    return dict(line.split("==") for line in PINS.read_text().splitlines() if "==" in line)
