"""`dfs crypt`: making, unlocking and locking, and the device's decision what is encrypted (E1)."""

import errno
import json
import os
import shutil

import pytest

import dfs
from dfs.remote.crypt import keys
from tests.across.office import TEAM

pytestmark = pytest.mark.mount


def state(*tops):
    files = (path for top in tops for path in (top, *top.rglob("*")))
    return {
        path: (path.lstat().st_ctime_ns, path.is_file() and path.read_bytes()) for path in files
    }


def test_a_colleague_unlocks_and_locks(ann, desk_of, clinic):
    ann.put("a", b"Ann's")
    bob = desk_of(clinic.bob).unlock(ann)
    assert bob.get("a") == b"Ann's"
    (listed,), (hers,) = (json.loads(one.run("crypt", "list", "--json")) for one in (bob, ann))
    assert listed == hers
    assert (listed["name"], listed["path"], listed["url"]) == ("hr", ann.path, clinic.url)
    key_file = bob.home / "config/dfs/crypt/hr.json"
    assert [one.stat().st_mode & 0o777 for one in (key_file, ann.passphrase)] == [0o600] * 2
    assert bob.token not in key_file.read_text()
    assert "is locked" in bob.run("crypt", "lock", "hr")
    assert not os.listdir(key_file.parent)
    bob.fails("crypt://hr is locked", "put", ann.passphrase, "crypt://hr/", code=2)
    bob.fails("crypt://hr is locked", "drive", "add", bob.folder, "crypt://hr", code=2)
    assert json.loads(bob.run("crypt", "list", "--json")) == []


def test_a_locked_name_is_an_error_in_the_library(ann):
    ann.run("crypt", "lock", "hr")
    with pytest.raises(OSError, match="is locked") as raised:
        dfs.connect("crypt://hr")
    assert raised.value.errno == errno.ENOKEY


def test_a_wrong_passphrase_gets_one_line_and_changes_nothing(ann, desk_of, clinic, tmp_path):
    bob, wrong = desk_of(clinic.bob), tmp_path / "wrong"
    wrong.write_text("another passphrase\n")
    before = state(ann.stored(), bob.home, ann.home)
    for desk in (ann, bob):
        desk.fails(
            "not the passphrase", "crypt", "unlock", "hr", ann.path, "--passphrase-file", wrong
        )
    assert state(ann.stored(), bob.home, ann.home) == before


def test_create_refuses_without_a_trace(ann, clinic):
    short, new = ann.home / "short", ann.home / "new.pass"
    short.write_text("short\n")
    inner = f"{ann.path}/{ann.stored('d').name}"
    before = state(clinic.on_mount(TEAM), ann.home / "config")
    for code, text, *words in (
        (2, "already", "hr", f"{TEAM}/new", "--output", new),
        (2, "cannot name", "../HR", f"{TEAM}/new", "--output", new),
        (2, "needs 12 characters", "new", f"{TEAM}/new", "--passphrase-file", short),
        (2, "no terminal", "new", f"{TEAM}/new"),
        (2, "may hold a secret", "new", f"{TEAM}/new", "--output", ann.passphrase),
        (2, "root cannot", "new", "/", "--output", new),
        (1, "encrypted already", "new", ann.path, "--output", new),
        (1, "is in the encrypted folder", "new", inner, "--output", new),
        (1, "would stay readable", "new", TEAM, "--output", new),
        (1, "No such file", "new", f"{TEAM}/no/new", "--output", new),
        (1, "Permission denied", "new", "/teams/new", "--output", new),
    ):
        ann.fails(text, "crypt", "create", *words, code=code)
    assert not new.exists()
    assert state(clinic.on_mount(TEAM), ann.home / "config") == before


def test_a_passphrase_from_windows_and_a_path_below_the_home(ann):
    (ann.home / "a").write_text("pässphrase from Notepad\r\n", "utf-16")
    (ann.home / "b").write_text("pässphrase from Notepad")
    assert "/home/ann/own " in ann.run(
        "crypt", "create", "own", "own", "--passphrase-file", ann.home / "a"
    )
    ann.run("crypt", "unlock", "same", "/home/ann/own/", "--passphrase-file", ann.home / "b")
    words = "crypt", "unlock", "hr", "own", "--passphrase-file", ann.home / "b"
    ann.fails("choose another name", *words, code=2)  # that would lose the key of crypt://hr


def test_the_exported_key_opens_a_folder_that_has_lost_its_configuration(ann, desk_of, clinic):
    ann.put("a", b"a")
    bob, key, wrong = desk_of(clinic.bob), ann.home / "key", ann.home / "wrong"
    ann.run("crypt", "export-key", "hr", "--output", key)
    wrong.write_text("0" * 64)
    (ann.stored() / "gocryptfs.conf").unlink()
    assert ann.get("a") == b"a"
    unlock = "crypt", "unlock", "hr", ann.path
    bob.fails("has no gocryptfs.conf", *unlock, "--passphrase-file", ann.passphrase)
    bob.fails("decrypts no file", *unlock, "--key-file", wrong)
    bob.fails("that is no key", *unlock, "--key-file", ann.passphrase, code=2)
    bob.run(*unlock, "--key-file", key)
    bob.ok("add", bob.folder, "crypt://hr")
    bob.ok("run", "--once")
    assert bob.files() == {b"a": b"a"}


def test_nothing_is_written_to_another_folder_at_the_same_path(ann, desk_of, clinic):
    ann.put("a", b"a")
    place = ann.stored()
    moved = place.rename(f"{place}-moved")
    ann.fails("no longer at", "ls", "crypt://hr", code=2)
    bob = desk_of(clinic.bob)
    bob.run("crypt", "create", "new", ann.path, "--output", bob.home / "pass")
    ann.fails("no longer at", "put", ann.passphrase, "crypt://hr/", code=2)
    ann.fails("unlock` it again", "drive", "add", ann.folder, "crypt://hr", code=2)
    assert os.listdir(place) == ["gocryptfs.conf"]
    ann.unlock(ann, f"{TEAM}/{moved.name}")
    assert ann.get("a") == b"a"


def test_edited_flags_and_a_removed_mark_change_nothing_for_a_device(ann, desk_of, clinic):
    config = ann.stored() / "gocryptfs.conf"
    flags = {"FeatureFlags": ["HKDF", "GCMIV128", "PlaintextNames"]}
    config.write_text(json.dumps(json.loads(config.read_text()) | flags))
    os.removexattr(config.parent, "user.dfs.encrypted")
    ann.put("a", b"a")
    assert sorted(config.parent.iterdir()) == sorted((config, ann.stored("a")))
    ann.refuses("is encrypted", "add", ann.folder, ann.path)
    words = "crypt", "unlock", "hr", ann.path, "--passphrase-file", ann.passphrase
    desk_of(clinic.bob).fails("does not accept", *words)


def test_a_key_file_of_another_format_is_left_alone(ann):
    file = ann.home / "config/dfs/crypt/hr.json"
    shutil.copy(file, file.with_stem("bad"))
    file.with_stem("bad").write_text("{")
    ann.fails("is damaged", "ls", "crypt://bad", code=2)
    file.write_text(file.read_text().replace("dfs crypt 1", "dfs crypt 2"))
    for words in (("ls", "crypt://hr"), ("crypt", "lock", "hr")):
        ann.fails("another version of dfs", *words, code=2)
    assert file.exists()


def test_a_volume_s_credential_is_enough_until_it_is_revoked(desk_of, clinic):
    desk = desk_of(None)
    config, volume = desk.home / "tenant.toml", "/tenant"
    desk.run("mkdir", "-m", "777", volume)
    desk.run("volume", "create", volume)
    rights = "--volume", volume, "--user", "5000:5000", "--client-config", config
    desk.run("credential", "create", "tenant", *rights)
    desk.run("crypt", "create", "hr", "/hr", "--output", desk.home / "pass", "--config", config)
    desk.path = "/tenant/hr"
    desk.put("a", b"a")  # with the credential, although DFS_CONFIG has the cluster's key
    assert (desk.get("a"), desk.stored("a").stat().st_uid) == (b"a", 5000)
    desk.run("credential", "revoke", "tenant")
    assert desk.dfs("ls", "crypt://hr", "--timeout", "2").returncode


def test_a_new_passphrase_shuts_no_device_out(ann, desk_of, clinic):
    ann.put("a", b"Ann's")
    bob, old, config = (
        desk_of(clinic.bob).unlock(ann),
        ann.passphrase,
        ann.stored() / "gocryptfs.conf",
    )
    ann.passphrase = ann.home / "new.pass"
    ann.run("crypt", "passwd", "hr", "--output", ann.passphrase)
    assert bob.get("a") == b"Ann's"
    bob.fails("not the passphrase", "crypt", "unlock", "hr", ann.path, "--passphrase-file", old)
    bob.unlock(ann)
    config.chmod(0o400)  # as `gocryptfs -passwd` leaves it
    assert bob.get("a") == b"Ann's"
    bob.ok("add", bob.folder, "crypt://hr")
    key = ann.run("crypt", "export-key", "hr")
    (bob.home / "key").write_text(f"\n    {key[:36]}\n    {key[36:]}")  # as gocryptfs prints it
    bob.run("crypt", "unlock", "hr", ann.path, "--key-file", bob.home / "key")


def test_a_passphrase_opens_a_folder_in_each_of_its_forms(monkeypatch):
    monkeypatch.setattr(keys, "COST", keys.COST_MIN)
    key, typed = keys.Key(os.urandom(32)), "Gr\u00fcn"
    for used in ("Gru\u0308n", f"{typed}\r", f"\ufeff{typed}\r"):
        config = keys.wrap(key, used.encode(), os.urandom)
        assert keys.unwrap(config, typed.encode(), "it").master == key.master


def test_a_secret_goes_to_the_cluster_only_by_force(ann, desk_of, clinic):
    operator, home = desk_of(None), clinic.on_mount(f"{ann.path}-home")
    home.mkdir()
    operator.variables["XDG_CONFIG_HOME"] = str(home)
    creation = "crypt", "create", "hr", f"{ann.path}-2", "--output", home / "pass"
    for words in (creation, ("crypt", "unlock", "hr", ann.path)):
        operator.fails("is on a dfs mount", *words, code=2)
    assert not list(home.iterdir())
    assert operator.dfs(*creation, "--force").returncode == 0
    ann.ok("add", ann.folder)
    for place, is_exposed in ((ann.folder, True), (ann.home, False)):
        done = ann.dfs("crypt", "export-key", "hr", "--output", place / "key")
        assert ("is in a synced folder" in done.stderr) == is_exposed != (place / "key").exists()


def test_a_copy_of_an_encrypted_folder_through_a_gateway_has_its_mark(ann, clinic):
    ann.put("a", b"Ann's")
    ann.variables |= {"DFS_WEB_URL": ann.url, "DFS_WEB_TOKEN": ann.token}
    done = ann.dfs("cp", "-rp", ann.path, f"{ann.path}-copy")
    assert (done.returncode, "-p keeps times, but no" in done.stderr) == (4, True)
    assert os.getxattr(clinic.on_mount(f"{ann.path}-copy"), "user.dfs.encrypted")
