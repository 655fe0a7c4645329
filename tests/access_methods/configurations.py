"""The configuration files that docs/use/sftp-smb-nfs.md shows, made to fit this machine."""

import re

from tests.house import ROOT

DOORS = (ROOT / "docs/use/sftp-smb-nfs.md").read_text()
USER, GROUP = "games", "games"  # of every Debian; nobody works as this user
BLOCKS: list[str] = re.findall(r"(?ms)^```\n(.*?)^```$", DOORS)
(POLICY,) = [block for block in BLOCKS if block.startswith("{")]  # of a bucket
KEYS = "/etc/ssh/sftp/anna"


def shown(path: str, **changes: str) -> str:
    """The file that begins with its path as a comment; `changes` of words that must be in it."""
    (text,) = [block for block in BLOCKS if block.startswith(f"# {path}\n")]
    for old, new in changes.items():
        assert re.search(rf"\b{old}\b", text), f"{old} is not in {path}"
        text = re.sub(rf"\b{old}\b", new, text)
    return text


def sshd(**changes: str) -> str:
    """The settings of the SFTP door, for `USER`."""
    return shown("/etc/ssh/sshd_config.d/sftp.conf", laptops=GROUP, **changes)


def samba(**changes: str) -> str:
    """The whole configuration of the Samba door, for `USER`."""
    return shown("/etc/samba/smb.conf", office=GROUP, guests="nogroup", **changes)
