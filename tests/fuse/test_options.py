"""Mount options: known ones are taken, the others are refused with a word on what to do."""

import pytest

from dfs.client.access_times import Policy
from dfs.errors import Failure
from fuse.lifecycle.options import parse


def test_the_last_word_on_something_counts() -> None:
    found = parse(["ro,noexec,_netdev,x-systemd.automount", "rw,allow_other", "noatime"])
    assert found.kernel == {"noexec", "noatime", "nosuid", "nodev"}
    assert found.allow_other
    assert found.atime is Policy.NONE


def test_set_id_programs_and_devices_work_only_if_somebody_asks() -> None:
    by_mount_fuse3 = "x-dfs.all,bg,rw,dev,suid"
    assert parse([]).kernel == parse([by_mount_fuse3]).kernel == {"nosuid", "nodev"}
    assert parse(["suid"]).kernel == parse([by_mount_fuse3, "allow_suid"]).kernel == {"nodev"}
    assert parse(["allow_dev"]).kernel == {"nosuid"}


def test_the_snapshots_can_have_another_name_or_none() -> None:
    texts = "ro", "snapshots=.old", "snapshots="
    assert [parse([text]).snapshots for text in texts] == [b".snapshots", b".old", b""]


@pytest.mark.parametrize(
    ("option", "told"),
    [
        ("noexce", "'noexce' is not known; there are allow_dev"),
        ("uid=1000", "use chown or setfacl"),
        ("snapshots=a/b", "is no file name"),
        ("snapshots=..", "is no file name"),
        ("config=", "is not known"),
    ],
)
def test_what_cannot_be_had_is_refused(option: str, told: str) -> None:
    with pytest.raises(Failure, match=told):
        parse([f"ro,{option}"])


def test_the_option_zone_replaces_that_of_the_configuration() -> None:
    assert [parse([text]).zone for text in ("ro", "zone=rack-1", "zone=")] == [None, "rack-1", ""]
