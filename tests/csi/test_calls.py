"""Every method over the driver's socket, each of them twice, on a real cluster."""

import errno
import json
import os
import shutil
import signal
import stat
import subprocess
import time
from pathlib import Path

import pytest

from fuse.csi import messages as m
from fuse.lifecycle import mountpoints
from tests.csi.driver import MIB, NEEDS, Driver, access, pid_of, refused

pytestmark = NEEDS


def twice(driver: Driver, *call):
    answer = driver.call(*call)
    assert driver.call(*call) == answer
    return answer


def dfs(driver: Driver, *words: object) -> str:
    done = driver.local.dfs(*words, f"--config={driver.local.root}/client.toml")
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_the_driver_says_what_it_is_and_can(driver: Driver) -> None:
    assert twice(driver, "Identity/GetPluginInfo", m.Empty(), m.PluginInfo).name == "csi.dfs"
    assert twice(driver, "Identity/Probe", m.Empty(), m.Probed).ready.value
    assert twice(driver, "Node/NodeGetInfo", m.Empty(), m.ById).id == "one"
    for method in ("Identity/GetPlugin", "Controller/ControllerGet", "Node/NodeGet"):
        assert twice(driver, f"{method}Capabilities", m.Empty(), m.Capabilities).capabilities
    registry = "pluginregistration.Registration"
    assert twice(driver, f"{registry}/GetInfo", m.Empty(), m.Registration).type == "CSIPlugin"
    twice(driver, f"{registry}/NotifyRegistrationStatus", m.Registered(True))
    assert driver.call("Controller/GetCapacity", m.Empty(), m.Number).value > MIB
    with refused("UNIMPLEMENTED"):
        driver.call("Controller/ControllerPublishVolume")
    assert stat.S_IMODE(driver.socket.stat().st_mode) == 0o700


def test_a_volume_has_a_quota_and_a_class_and_grows(driver: Driver) -> None:
    how = {"storageClass": "hot", "mode": "2770", "gid": "7", "csi.storage.k8s.io/pv/name": "x"}
    id = driver.create("one", MIB, **how)
    assert driver.create("one", MIB, **how) == id
    volume, other = driver.publish(id), driver.publish(id, pod="b", read_only=True)
    assert driver.publish(id) == volume
    assert (volume.stat().st_mode & 0o7777, volume.stat().st_gid) == (0o2770, 7)
    with pytest.raises(OSError, match="quota"):
        (volume / "large").write_bytes(bytes(2 * MIB))
    grown = m.Expand(id, m.CapacityRange(8 * MIB))
    assert twice(driver, "Controller/ControllerExpandVolume", grown, m.Number).value == 8 * MIB
    (volume / "large").write_bytes(data := os.urandom(2 * MIB))
    assert (other / "large").read_bytes() == data
    with pytest.raises(OSError, match="Read-only"):
        (other / "new").touch()
    assert (driver.local.mount / "volumes/one/large").read_bytes() == data
    assert "hot" in dfs(driver, "class", "list", "/volumes/one/large")
    space, files = driver.call("Node/NodeGetVolumeStats", m.AtPath(id, str(volume)), m.Stats).usage
    assert (space.total, space.used >= 2 * MIB, files.used >= 2) == (8 * MIB, True, True)
    valid = m.Validate(id, {}, (access(),))
    assert twice(driver, "Controller/ValidateVolumeCapabilities", valid, m.Validated).confirmed

    twice(driver, "Node/NodeUnpublishVolume", m.AtPath(id, str(other)))
    for _ in range(2):
        driver.unpublish(id)
    driver.local.until(lambda: not os.listdir(driver.base / "state/mounts"))
    twice(driver, "Controller/DeleteVolume", m.ById(id))
    assert not volume.exists()
    assert not (driver.local.mount / "volumes/one").exists()
    dfs(driver, "trash", "restore", id)
    assert (driver.local.mount / "volumes/one/large").read_bytes() == data


def test_a_pod_sees_its_volume_alone_and_at_once(driver: Driver) -> None:
    (outside := driver.local.mount / "projects/data").mkdir(parents=True)
    (outside / "inner").mkdir()
    dfs(driver, "snapshot", "create", "secret")
    volume = driver.publish("/projects/data")
    assert (volume / "..").resolve() == volume.parent
    for name in (".snapshots", "inner/.snapshots", ".dfs-snapshots", "new"):
        assert not (volume / name).exists()
    (outside / "new").write_text("one")
    assert (volume / "new").read_text() == "one"
    (volume / "new").rename(volume / "inner/new")
    (volume / "inner/new").rename(volume / "back")
    outside.chmod(0o711)
    assert (sorted(os.listdir(outside)), volume.stat().st_mode & 0o777) == (
        ["back", "inner"],
        0o711,
    )
    with refused("FAILED_PRECONDITION", "Retain"):
        driver.call("Controller/DeleteVolume", m.ById("/projects/data"))
    (volume / "way-out").symlink_to("/")
    for id in ("/", "/.dfs-s3", "/projects/data/..", "projects", "/projects/data/way-out/projects"):
        with refused("NOT_FOUND"):
            driver.call("Node/NodeStageVolume", m.Stage(id, f"{driver.base}/x", access()))
    driver.unpublish("/projects/data")


def described(top: Path) -> str:
    """All that a copy has to keep."""
    script = (
        "find . -printf '%p %M %U %G %n %l %T@\\n' | sort; getfattr -RhPd -m '^user|acl' . | sort"
    )
    script += "; find . -type f -exec sha256sum {} + | sort"
    return subprocess.run(script, shell=True, cwd=top, capture_output=True, text=True).stdout


def test_snapshots_and_clones_are_exact_and_independent(driver: Driver) -> None:
    volume = driver.publish(id := driver.create("source", 200 * MIB))
    (volume / "a/b").mkdir(parents=True)
    (volume / "a/large").write_bytes(os.urandom(5 * MIB))
    (volume / "a/b/.dfs-s3-small").write_text("small")
    os.link(volume / "a/large", volume / "link")
    os.symlink("a/b", volume / "symlink")
    os.mkfifo(volume / "pipe")
    os.chown(volume / "link", 5, 6)
    os.chmod(volume / "link", 0o4750)
    os.setxattr(volume / "a", "user.colour", b"red")
    before = described(volume)
    asked = m.CreateSnapshot(id, "first")
    while not driver.call("Controller/CreateSnapshot", asked, m.OneSnapshot).snapshot.ready_to_use:
        pass
    taken = twice(driver, "Controller/CreateSnapshot", asked, m.OneSnapshot)
    clone = driver.create("clone", 200 * MIB, m.ContentSource(None, m.ById(id)))
    with (volume / "link").open("r+b") as file:
        file.write(b"changed")
    driver.unpublish(id)
    driver.call("Controller/DeleteVolume", m.ById(id))
    listed = twice(driver, "Controller/ListSnapshots", m.ListAll(0, "", id), m.Snapshots)
    assert (listed.entries, taken.snapshot.size_bytes) == ((taken,), 200 * MIB)

    source = m.ContentSource(m.ById(taken.snapshot.snapshot_id))
    with refused("RESOURCE_EXHAUSTED"):
        driver.create("small", MIB, source)
    restored = driver.create("restored", 200 * MIB, source)
    twice(driver, "Controller/DeleteSnapshot", source.snapshot)
    for copy in (clone, restored):
        assert described(driver.local.mount / copy[1:]) == before
    names = [one["name"] for one in json.loads(dfs(driver, "snapshot", "list", "--json"))]
    assert not [name for name in names if name.startswith("csi-")]
    own = driver.local.mount / "volumes/.csi"
    assert os.listdir(own / "making") + os.listdir(own / "snapshots") == []


def test_volumes_are_listed_in_pages(driver: Driver) -> None:
    made, found, token = {driver.create(name) for name in ("x", "../y", "z" * 128)}, [], ""
    while token or not found:
        page = twice(driver, "Controller/ListVolumes", m.ListAll(2, token), m.Volumes)
        found, token = found + [one.volume.volume_id for one in page.entries], page.next_token
    assert (made <= set(found), len(found)) == (True, len(set(found)))
    assert {os.path.dirname(id) for id in made} == {"/volumes"}


def test_mistakes_get_their_status_and_change_nothing(driver: Driver) -> None:
    id, block = driver.create("kept", MIB), m.VolumeCapability(m.Empty(), None, m.Number(1))
    for status, text, mistake in (
        ("ALREADY_EXISTS", id, lambda: driver.create("kept", 2 * MIB)),
        ("INVALID_ARGUMENT", "standard", lambda: driver.create("new", storageClass="fast")),
        ("INVALID_ARGUMENT", "storageClass", lambda: driver.create("new", storageclass="hot")),
        ("INVALID_ARGUMENT", "mode", lambda: driver.create("new", mode="rwx")),
        ("INVALID_ARGUMENT", "noatime", lambda: driver.publish(id, "snapshots=.s")),
        ("NOT_FOUND", "gone", lambda: driver.create("new", 0, m.ContentSource(m.ById("gone")))),
        (
            "INVALID_ARGUMENT",
            "Filesystem",
            lambda: driver.call("Controller/CreateVolume", m.CreateVolume("new", None, (block,))),
        ),
    ):
        with refused(status, text):
            mistake()
    with pytest.raises(OSError, match="No such") as missing:
        (driver.local.mount / "volumes/new").stat()
    assert missing.value.errno == errno.ENOENT


def test_a_path_that_the_kubelet_has_not_made_is_refused(driver: Driver) -> None:
    id, unseen = driver.create("unseen"), driver.base / "snap/kubelet/mount"
    with refused("FAILED_PRECONDITION", "csi.kubeletDir"):
        driver.call("Node/NodeStageVolume", m.Stage(id, str(unseen), access()))
    driver.publish(id)
    publish = m.Publish(id, driver.paths(id, "a")[0], str(unseen), access())
    with refused("FAILED_PRECONDITION", "csi.kubeletDir"):
        driver.call("Node/NodePublishVolume", publish)
    assert not (driver.base / "snap").exists()
    driver.unpublish(id)


def test_two_handles_of_one_directory_have_their_own_options(driver: Driver) -> None:
    read_only = driver.publish(id := driver.create("both"), "ro")
    staged, target = driver.paths(id, "b")
    with refused("FAILED_PRECONDITION", f"{id}#2"):
        driver.call("Node/NodePublishVolume", m.Publish(id, staged, target, access()))
    (driver.publish(f"{id}#2") / "file").write_text("text")
    with refused("FAILED_PRECONDITION", "Retain"):
        driver.call("Controller/DeleteVolume", m.ById(f"{id}#2"))
    assert (read_only / "file").read_text() == "text"
    driver.unpublish(f"{id}#2")
    driver.unpublish(id)


def test_expanding_never_shrinks(driver: Driver) -> None:
    unlimited, limited = (
        driver.create("unlimited"),
        driver.create("limited", 4 * MIB, files="1e+06"),
    )
    driver.call("Controller/ControllerExpandVolume", m.Expand(unlimited, m.CapacityRange(MIB)))
    (driver.local.mount / "volumes/unlimited/large").write_bytes(bytes(2 * MIB))
    with refused("OUT_OF_RANGE"):
        driver.call("Controller/ControllerExpandVolume", m.Expand(limited, m.CapacityRange(1, MIB)))
    assert os.statvfs(driver.local.mount / "volumes/limited").f_files == 10**6


def test_a_copy_keeps_the_classes_and_keys_of_its_source(driver: Driver) -> None:
    dfs(driver, "class", "key", "vault")
    dfs(driver, "class", "create", "secret", "--key", "vault")
    volume = driver.local.mount / (id := driver.create("classed", storageClass="hot"))[1:]
    (volume / "private").write_bytes(os.urandom(100_000))
    (volume / "plain").touch()
    os.link(volume / "private", volume / "link")
    dfs(driver, "class", "set", "secret", f"{id}/private")
    copy = driver.create("classed-copy", 0, m.ContentSource(None, m.ById(id)))
    found = [
        dfs(driver, "class", "list", f"{copy}/{name}").split()[0] for name in ("plain", "link")
    ]
    assert found == ["hot", "secret"]
    assert described(driver.local.mount / copy[1:]) == described(volume)


def test_one_node_at_a_time_writes_to_a_read_write_once_volume(driver: Driver) -> None:
    id, other = driver.create("once"), Driver(driver.local, driver.base.with_name("other"), "two")
    try:
        (other.publish(id, mode=1) / "file").write_text("two")
        with refused("FAILED_PRECONDITION", "node two"):
            driver.publish(id, mode=7)
        other.unpublish(id)
        first = driver.publish(id, mode=7)
        assert (first / "file").read_text() == "two"

        os.kill(pid := pid_of(first), signal.SIGSTOP)  # the node falls silent
        try:
            listed = json.loads(dfs(driver, "session", "list", "--json"))
            (session,) = (one["session"] for one in listed if f"pid {pid} " in one["client"])
            dfs(driver, "session", "drop", "--yes", session)
            second = other.publish(id, mode=1)
        finally:
            os.kill(pid, signal.SIGCONT)
        driver.local.until(lambda: mountpoints.describe(str(first)) is None)
        with refused("FAILED_PRECONDITION", "node two"):
            driver.publish(id, mode=7)
        (second / "file").write_text("still two")
        driver.unpublish(id)
    finally:
        other.end()


def test_a_directory_that_is_restored_while_it_is_open_works(driver: Driver) -> None:
    """It is open on the mount that removes it, and on another one."""
    tops = driver.publish(id := driver.create("restoring")), driver.local.mount / id[1:]
    for remover in tops:
        name = f"by-{tops.index(remover)}"
        (remover / name / "inner").mkdir(parents=True)
        (remover / name / "inner/old").write_text("old")
        born_s = (remover / name / "inner/old").stat().st_mtime
        driver.local.until(lambda born_s=born_s: time.time() > born_s + 3)  # or it is not kept
        paths = [top / name / below for top in tops for below in ("", "inner", "inner/old")]
        held = [os.open(path, os.O_RDONLY) for path in paths]
        try:
            shutil.rmtree(remover / name)
            dfs(driver, "trash", "restore", f"{id}/{name}")
            for number, top in enumerate(tops):
                os.link(top / name / "inner/old", top / name / f"inner/new-{number}")
            for top in tops:
                assert sorted(os.listdir(top / name / "inner")) == ["new-0", "new-1", "old"]
        finally:
            for descriptor in held:
                os.close(descriptor)
    driver.unpublish(id)
