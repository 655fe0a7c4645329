"""`dfs credential` on a real cluster, and the commands of each role."""

import os
from pathlib import Path

import pytest

from dfs import connect
from dfs.rules.namespace import acls
from tests.cli.conftest import Dfs


def created(dfs: Dfs, directory: Path, name: str, *options: str) -> tuple[str, Path]:
    """Return the options with which commands use the new credential."""
    config = directory / f"{name}.toml"
    dfs.ok("credential", "create", name, "--client-config", config, *options)
    return "--config", config


def refused(dfs: Dfs, text: str, *words: object) -> None:
    assert dfs(*words) != 0, words
    assert text in dfs.err, words
    assert dfs.err.count("\n") == 1, (words, dfs.err)


def test_a_credential_from_its_creation_to_its_revocation(dfs: Dfs, tmp_path: Path) -> None:
    dfs.ok("volume", "create", ":/acme")
    tenant = created(dfs, tmp_path, "build", "--volume", ":/acme", "--bytes-per-s", "50MiB/s")
    assert (tmp_path / "build.key").stat().st_mode & 0o777 == 0o600
    (tmp_path / "data").write_text("x" * 100_000)
    dfs.ok("put", tmp_path / "data", "/data", *tenant)
    assert dfs.ok("cat", "/data", *tenant) == dfs.ok("cat", ":/acme/data") == ["x" * 100_000]
    for words in ("status", "top", "credential list", "quota list", "fsck"):
        refused(dfs, "'build' only opens a volume", *words.split(), *tenant)
    for words in (
        "s3 key create --uid 5",
        "user list",
        "info /data",
        "key list",
        "snapshot create",
    ):
        refused(dfs, "needs the cluster key", *words.split(), *tenant)

    dfs.ok("credential", "limit", "build", "--requests-per-s", 200)
    (listed,) = (one for one in dfs.json("credential", "list") if one["name"] == "build")
    assert listed["volume"] == dfs.path(":/acme")
    assert (listed["requests_per_s"], listed["bytes_per_s"]) == (200, 50 << 20)
    dfs.ok("credential", "revoke", "build")
    assert any(line.split()[:2] == ["build", "revoked"] for line in dfs.ok("credential", "list"))
    for word in ("ls", "status"):
        refused(dfs, "'build' was revoked", word, *tenant)


def test_mistakes_leave_no_files(dfs: Dfs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    dfs.ok("credential", "create", "taken", "--role", "monitor")
    secret = Path("taken.key").read_bytes()
    for words, text in (
        ("create taken --role monitor --output other.key", "'taken' exists"),
        ("create new --role monitor --client-config taken.key", "taken.key exists"),
        ("create new --role monitor --output missing/key", "No such file"),
        ("create new --role monitor --bytes-per-s 5", "lowest limit"),
        ("create new --volume :", "dfs volume create"),
        ("create new --volume .", "is on no mount"),
        ("create new --volume : --user ann", "write numbers"),
        ("create ../new --role monitor", "letters and digits"),
        ("create new", "either --volume or --role"),
        ("revoke new", "no credential 'new'"),
        ("resume", "names or --all"),
    ):
        refused(dfs, text, "credential", *words.split())
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [secret]


def test_the_commands_of_monitors_and_operators(dfs: Dfs, tmp_path: Path) -> None:
    monitor = created(dfs, tmp_path, "grafana", "--role", "monitor")
    operator = created(dfs, tmp_path, "night-shift", "--role", "operator")
    listings = [f"{noun} list" for noun in ("node", "disk", "session", "snapshot", "class")]
    for words in ("status", "top --interval 0.1", "scrub status", "mirror status", *listings):
        assert dfs(*words.split(), *monitor) == 0, (words, dfs.err)
    for words in (
        "node maintenance 1",
        "node back 1",
        "scrub start --server 1",
        "snapshot create by-role",
    ):
        refused(dfs, "needs the role operator", *words.split(), *monitor)
        assert dfs(*words.split(), *operator) == 0, (words, dfs.err)
    assert (dfs("scrub", "start", *monitor), dfs.err.count("\n")) == (1, 1)
    for words in ("ls /", "snapshot remove by-role", "credential revoke grafana"):
        refused(dfs, "'night-shift' has the role operator", *words.split(), *operator)
    dfs.ok("snapshot", "remove", "by-role")
    assert dfs.json("top", "--interval", 0.1, *monitor)["clients"][0]["requests"] > 0


def test_a_removed_volume_is_named_as_the_cause(dfs: Dfs, tmp_path: Path) -> None:
    dfs.ok("volume", "create", ":/acme")
    tenant = created(dfs, tmp_path, "orphan", "--volume", ":/acme")
    dfs.ok("rm", "-r", ":/acme")
    for words in ("ls /", "mkdir /new"):
        refused(dfs, "opens a volume that was removed", *words.split(), *tenant)
    assert any("(removed)" in line and "orphan" in line for line in dfs.ok("volume", "list"))


def test_one_user_copies_and_restores_read_only_files(dfs: Dfs, tmp_path: Path) -> None:
    dfs.ok("volume", "create", ":/acme", "--owner", "4321:4321")
    user = created(dfs, tmp_path, "copier", "--volume", ":/acme", "--user", "4321:4321")
    with connect(user[1]) as fs:
        fs.mkdir("/folder")
        with fs.replace("/folder/file") as file:
            file.write(b"text")
        fs.setxattr("/folder/file", "user.colour", b"red")
        fs.setxattr("/folder/file", os.fsdecode(acls.ACCESS), acl(owner=4, named=4))
        fs.copy("/folder/file", "/copy")
        dfs.ok("snapshot", "create", "of-copier")
        fs.remove("/folder", recursive=True)
        dfs.ok("versions", "/folder/file", "--restore", "@of-copier", *user)
        dfs.ok("snapshot", "remove", "of-copier")
        for path in ("/copy", "/folder/file"):
            assert dfs.ok("cat", path, *user) == ["text"]
            assert fs.getxattr(path, "user.colour") == b"red"
            assert not fs.stat(path).mode & 0o200


def test_one_user_writes_among_the_files_of_another(dfs: Dfs, tmp_path: Path) -> None:
    dfs.ok("volume", "create", ":/acme")
    owner = created(dfs, tmp_path, "host", "--volume", ":/acme")
    user = created(
        dfs, tmp_path, "guest", "--volume", ":/acme", "--user", f"4321:4321,{os.getgid()}"
    )
    access, tree = os.fsdecode(acls.ACCESS), tmp_path / "tree"
    tree.mkdir()
    (tree / "file").write_text("text")
    with connect(owner[1]) as fs:
        fs.mkdir("/.dfs-s3", mode=0o700)  # as in a copy of another cluster
        fs.mkdir("/inbox")
        fs.setxattr("/inbox", access, acl(owner=7, named=3))
        dfs.ok("put", "-r", tree, "/inbox/tree", *user)

        dfs.ok("put", tree / "file", "/inbox/file", *owner)
        fs.setxattr("/inbox/file", access, acl(owner=6, named=6))
        dfs.ok("put", tree / "file", "/inbox/file", *user)
        assert fs.getxattr("/inbox/file", access) == acl(owner=6, named=6)


def acl(*, owner: int, named: int) -> bytes:
    """Return an ACL with permissions only for the owner and for the user 4321."""
    allowed = {
        acls.OWNER: owner,
        acls.USER: named,
        acls.GROUP_OWNER: 0,
        acls.MASK: named,
        acls.OTHERS: 0,
    }
    entries = tuple(acls.AclEntry(tag, bits, 4321) for tag, bits in allowed.items())
    return acls.pack(acls.parse(acls.pack(entries)))  # only named entries keep their id
