"""sshd and Samba take the configurations, by their own tests."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.access_methods.configurations import USER, samba, sshd


def installed(program: str) -> pytest.MarkDecorator:
    found = shutil.which(program) or os.path.exists(f"/usr/sbin/{program}")
    return pytest.mark.skipif(not found, reason=f"{program} is not installed")


def run(*command: object) -> subprocess.CompletedProcess[str]:
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done


@installed("sshd")
@pytest.mark.skipif(os.getuid() != 0, reason="only root may test sshd's configuration")
def test_sshd_confines_who_matches_and_nobody_else(tmp_path: Path) -> None:
    key, config = tmp_path / "key", tmp_path / "config"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    config.write_text(f"HostKey {key}\n{sshd()}")
    os.makedirs("/run/sshd", mode=0o755, exist_ok=True)  # its service makes it
    run("/usr/sbin/sshd", "-t", "-f", config)
    told = {}
    for user in (USER, "root"):
        match = f"user={user},host=laptop,addr=127.0.0.1"
        told[user] = run("/usr/sbin/sshd", "-T", "-C", match, "-f", config).stdout.splitlines()
    assert "forcecommand internal-sftp -d /projects" in told[USER]
    assert "chrootdirectory /srv/sftp/%u" in told[USER]
    assert "disableforwarding yes" in told[USER]
    assert "chrootdirectory none" in told["root"]


@installed("testparm")
def test_samba_knows_every_parameter(tmp_path: Path) -> None:
    config = tmp_path / "smb.conf"
    config.write_text(samba())
    done = run("testparm", "--suppress-prompt", config)
    assert "nknown parameter" not in done.stderr + done.stdout
    assert "WARNING" not in done.stderr + done.stdout
    assert "server smb encrypt = required" in done.stdout
    assert "oplocks = No" in done.stdout
