"""`crypt://NAME` in the file commands, the library and fsspec, by the cluster and by a gateway."""

import errno
import json
import os
import pickle
from contextlib import suppress
from random import Random

import fsspec
import pytest

import dfs
from dfs.remote.crypt import keyring
from dfs.remote.crypt.contents import stored_size
from dfs.remote.crypt.marks import MARK, MARK_VALUE
from tests.across.office import TEAM
from tests.drive.laptops import files_below
from tests.library.conftest import get, put

pytestmark = pytest.mark.mount
LARGE = Random(0).randbytes((2 << 20) + 5)


def raises(number: int, text: str | None = None):
    return pytest.raises(OSError, match=text, check=lambda error: error.errno == number)


def test_the_commands(desk):
    tree, back = desk.home / "a", desk.home / "back"
    (tree / "b").mkdir(parents=True)
    (tree / "b/large").write_bytes(LARGE)
    (tree / "text").write_text("text")
    with (tree / "sparse").open("wb") as file:
        file.truncate(100_000)
    os.utime(tree / "text", (5, 5))
    desk.run("mkdir", "-p", "crypt://hr/x/y")
    desk.run("put", "-rp", "--best-effort", tree, "crypt://hr/x/y")
    desk.run("cp", "-rp", "--best-effort", "crypt://hr/x/y/a", "crypt://hr/c")
    desk.run("mv", "crypt://hr/c", "crypt://hr/d")
    desk.run("get", "-rp", "--best-effort", "crypt://hr/d", back)
    assert files_below(back) == files_below(tree)
    assert (back / "text").stat().st_mtime == 5
    assert desk.stored("d/text").stat().st_size == stored_size(4)
    assert desk.run("ls", "crypt://hr") == "d\nx\n"
    assert desk.run("find", "crypt://hr/d/b/", "--type", "f") == "crypt://hr/d/b/large\n"
    assert json.loads(desk.run("stat", "--json", "crypt://hr/d/text"))[0]["size_bytes"] == 4
    assert int(desk.run("du", "-s", "--apparent-size", "crypt://hr/d/b/large").split()[0]) == len(
        LARGE
    )
    *changes, _ = map(json.loads, desk.run("changes", "crypt://hr/d/b").splitlines())
    assert [one["path"] for one in changes] == ["crypt://hr/d/b", "crypt://hr/d/b/large"]
    desk.fails("dfs: crypt://hr/d/no: No such file", "ls", "crypt://hr/d/no")
    desk.fails("into itself", "cp", "-r", "crypt://hr/d", "crypt://hr/d/b")
    desk.fails("at most 175 bytes", "mkdir", f"crypt://hr/{'n' * 176}")
    desk.fails("Invalid argument", "rm", "-rf", "crypt://hr/d/../")
    desk.run("rm", "-r", "crypt://hr/d", "crypt://hr/../x")
    assert os.listdir(desk.stored()) == ["gocryptfs.conf"]


def test_no_mistake_stores_a_plain_file(desk, clinic):
    file = desk.passphrase
    desk.variables |= {"DFS_WEB_URL": desk.url, "DFS_WEB_TOKEN": desk.token or ""}
    desk.put("a", b"a")
    desk.run("put", file, f"{desk.path}-plain")
    before = sorted(clinic.on_mount(TEAM).rglob("*")), os.listdir(clinic.mount)
    for target in ("crypt:hr", "crypt:/hr/", "CRYPT://hr/"):
        desk.fails("as crypt://NAME/PATH", "put", file, target, code=2)
    desk.fails("encrypted", "put", file, desk.path)
    for verb in ("cp", "mv"):
        desk.fails("in one encrypted folder", verb, f"{desk.path}-plain", "crypt://hr/", code=2)
        desk.fails("in one encrypted folder", verb, "crypt://hr/a", TEAM, code=2)
        desk.fails("encrypted", verb, f"{desk.path}-plain", desk.path)
    desk.fails("encrypted", "cp", f"{desk.path}/gocryptfs.conf", f"{desk.path}/copy")
    desk.fails("encrypted", "mv", f"{desk.path}/{desk.stored('a').name}", f"{desk.path}/a")
    desk.fails("encrypted", "mkdir", "-p", f"{desk.path}/plain/{desk.stored('a').name}")
    desk.fails("DESTINATION is local", "get", "crypt://hr/a", "crypt://hr/b", code=2)
    desk.fails(
        "cannot use crypt://",
        "trash",
        "empty",
        "-y",
        "crypt://hr",
        "--config",
        clinic.config,
        code=2,
    )
    with dfs.connect(clinic.config) as plain, raises(errno.EINVAL, "Not a path"):
        plain.mkdir("crypt://hr/a", parents=True)
    assert (sorted(clinic.on_mount(TEAM).rglob("*")), os.listdir(clinic.mount)) == before


@pytest.mark.long_except("web")
def test_trash_versions_and_snapshots(desk, desk_of):
    operator, snapshot = desk_of(None), desk.path.rpartition("/")[2]
    desk.run("mkdir", "crypt://hr/d")
    desk.put("d/f", b"one")
    operator.run("snapshot", "create", snapshot)
    desk.wait_until_kept("d/f")
    desk.put("d/f", b"second")
    old, *_ = json.loads(desk.run("versions", "crypt://hr/d/f", "--json"))
    assert (old["path"], old["size_bytes"]) == ("crypt://hr/d/f", 3)
    desk.run("versions", "crypt://hr/d/f", "--restore", old["id"])
    desk.run("rm", "-r", "crypt://hr/d")
    assert "crypt://hr/d/" in desk.run("trash", "list", "crypt://hr")
    desk.run("trash", "restore", "crypt://hr/d")
    assert desk.get("d/f") == b"one"
    desk.fails("dfs: crypt://hr/no", "trash", "restore", "crypt://hr/no")
    desk.put("d/f", b"third")
    operator.unlock(desk, f"/.snapshots/{snapshot}{desk.path}")
    assert operator.get("d/f") == b"one"
    operator.unlock(desk)
    operator.run("versions", "crypt://hr/d/f", "--restore", f"@{snapshot}")
    assert desk.get("d/f") == b"one"


def plant_plain_file(desk, path) -> None:
    """A mount refuses it while the folder has its mark."""
    with pytest.raises(PermissionError):
        path.write_text("plain")
    os.removexattr(top := desk.stored(), MARK)
    path.write_text("plain")
    os.setxattr(top, MARK, MARK_VALUE)


def test_what_does_not_decrypt_is_reported(desk, fs):
    put(fs, "/good", b"good")
    put(fs, "/bad", LARGE)
    with desk.stored("bad").open("r+b") as file:
        file.seek(1 << 20)
        file.write(b"damage")
    desk.fails("crypt://hr/bad: it does not decrypt", "get", "crypt://hr/bad", desk.home / "bad")
    assert not (desk.home / "bad").exists()
    with raises(errno.EIO, "does not decrypt"):
        get(fs, "/bad")
    plant_plain_file(desk, desk.stored() / "stray")
    listed = desk.dfs("ls", "crypt://hr")
    assert (listed.returncode, listed.stdout) == (4, "bad\ngood\n")
    assert f"{desk.path}/stray: its name does not decrypt" in listed.stderr
    assert "/stray: its name" in desk.run("get", "-r", "crypt://hr", desk.home / "all", code=4)
    assert files_below(desk.home / "all") == {b"good": b"good"}
    with pytest.warns(RuntimeWarning, match="stray: its name does not decrypt"):
        assert [one.name for one in fs.scandir("/")] == ["bad", "good"]


def test_a_tree_is_not_removed_with_a_name_that_no_listing_shows(desk, fs):
    fs.mkdir("/a/b", parents=True)
    put(fs, "/a/good", b"good")
    plant_plain_file(desk, stray := desk.stored("a/b") / "stray")
    desk.fails(f"{stray.parent.name}/stray: its name does not", "rm", "-rf", "crypt://hr/a")
    assert (stray.read_text(), get(fs, "/a/good")) == ("plain", b"good")
    stray.unlink()
    desk.run("rm", "-r", "crypt://hr/a")
    assert list(fs.scandir("/")) == []


def test_an_operator_erases_one_file_without_learning_its_name(ann, desk_of, clinic):
    operator, id = desk_of(None), ann.path.rpartition("/")[2]
    ann.put("zqxjk", b"erased")
    ann.put("other", b"kept")
    operator.run("snapshot", "create", id)
    ann.run("rm", "crypt://hr/zqxjk")
    operator.fails("`dfs crypt path`", "class", "set", "hot", "crypt://hr/zqxjk", code=2)
    ann.fails("as crypt://NAME/PATH", "crypt", "path", ann.path, code=2)
    stored = ann.run("crypt", "path", "crypt://hr/zqxjk").strip()
    assert "1 file" in operator.run("erase", stored, "--id", id, "--yes", code=4)
    operator.unlock(ann, f"/.snapshots/{id}{ann.path}")
    assert (operator.run("ls", "crypt://hr"), operator.get("other")) == ("other\n", b"kept")
    trail = operator.run("audit")
    assert ("class set hot crypt://…" in trail, "zqxjk" in trail) == (True, False)


def test_a_quota_counts_ciphertext_and_loses_nothing(desk, clinic):
    desk.put("f", b"old")
    clinic.dfs("quota", "set", desk.path, "--bytes", "1M")
    (desk.home / "large").write_bytes(LARGE)
    desk.fails("crypt://hr/f: ", "put", desk.home / "large", "crypt://hr/f")
    assert desk.get("f") == b"old"


@pytest.mark.seeds(0)
def test_open_files_are_like_local_ones(fs, tmp_path, seed):
    random, local = Random(seed), tmp_path / "local"
    for mode in ("xb", "r+b", "ab", "w+b", "a+b", "r+b", "rb"):
        with fs.open("/f", mode) as ours, local.open(mode) as theirs:
            for _ in range(6):
                offset, length = random.randrange(20_000), random.randrange(9000)
                what, data = random.choice("rwwtf"), random.randbytes(length)
                for file in (ours, theirs):
                    file.seek(offset)
                if what == "r" or mode == "rb":
                    assert not ours.readable() or ours.read(length) == theirs.read(length)
                for file in (ours, theirs) if what != "r" and mode != "rb" else ():
                    file.truncate(offset) if what == "t" else file.write(data)
                    file.flush()
        assert (get(fs, "/f"), fs.stat("/f").size_bytes) == (
            local.read_bytes(),
            local.stat().st_size,
        )


def test_an_append_does_not_overwrite_another_writer(fs):
    put(fs, "/log", b"a")
    file = fs.open("/log", "ab")
    file.write(b"b")
    fs.fsync(file)
    file.write(b"c")
    fs.fsync(file)
    assert get(fs, "/log") == b"abc"
    put(fs, "/log", b"other")
    file.write(b"d")
    with raises(errno.ESTALE):
        file.close()
    assert get(fs, "/log") == b"other"


@pytest.mark.long_except("cluster")
def test_the_other_calls_of_the_library(fs, desk):
    fs.mkdir("/d/e", parents=True)
    cursor = fs.changes("/").cursor
    put(fs, "d/f", LARGE)
    with raises(errno.EEXIST):
        fs.open("/d/f", "xb")
    with raises(errno.EISDIR):
        fs.open("/d", "wb")
    with suppress(KeyError), fs.replace("/d/f") as file:
        file.write(b"never")
        raise KeyError
    fs.setxattr("/d/f", "user.note", b"value")
    fs.copy("/d", "/c", recursive=True)
    fs.rename("/c/f", "/c/g")
    assert (fs.listxattr("/c/g"), fs.getxattr("/c/g", "user.note")) == (["user.note"], b"value")
    assert os.listxattr(desk.stored("c/g"))[0].startswith("user.gocryptfs.")
    assert list(fs.walk("/c")) == [("/c", ["e"], ["g"]), ("/c/e", [], [])]
    changed = {one.path: one.stat for one in fs.changes("/", cursor).changes}
    assert changed["/d/f"].size_bytes == len(LARGE)
    desk.wait_until_kept("d/f")
    fs.remove("/d/f")
    assert [one.path for one in fs.trash("/", recursive=True)] == ["/d/f"]
    fs.restore("/d/f")
    with raises(errno.ENOTSUP):
        fs.create_snapshot("name")
    pickled = pickle.dumps(fs)
    assert keyring.get("hr").master not in pickled
    with pickle.loads(pickled) as again:  # noqa: S301
        assert get(again, "/../d/f") == LARGE


def test_fsspec(desk):
    name = desk.path.rpartition("/")[2]  # fsspec keeps its instances
    desk.run("crypt", "unlock", name, desk.path, "--passphrase-file", desk.passphrase)
    with fsspec.open(f"crypt://{name}/d/a.csv", "wt") as file:
        file.write("a,b\n")
    assert desk.get("d/a.csv") == b"a,b\n"
    fs, path = fsspec.url_to_fs(f"crypt://{name}/d")
    try:
        fs.mv(f"{path}/a.csv", f"crypt://{name}/e/b.csv")
        assert fs.glob(f"crypt://{name}/**/*.csv") == [f"/{name}/e/b.csv"]
        assert pickle.loads(pickle.dumps(fs)).cat_file(f"/{name}/e/b.csv", 2, 3) == b"b"  # noqa: S301
        with raises(errno.EINVAL, "is not in the encrypted folder"):
            fs.pipe_file("crypt://other/f", b"")
        with raises(errno.EINVAL):
            fs.rm(f"crypt://{name}", recursive=True)
    finally:
        fs.fs.close()
