"""Each call of the library does the same with the cluster and with a gateway."""

import errno
import io
import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

import dfs
from dfs.cli import main
from tests.library.conftest import get, put
from tests.waiting import until

pytestmark = pytest.mark.mount
DATA = random.Random(1).randbytes(9 << 20)


def test_a_large_file_is_read_in_order_at_random_and_by_threads(fs, here):
    put(fs, f"{here}/f", DATA)
    with fs.open(f"{here}/f") as file:
        assert b"".join(iter(lambda: file.read(700_001), b"")) == DATA
        assert (file.seek(-5, os.SEEK_END), file.read(100)) == (len(DATA) - 5, DATA[-5:])
        offsets = range(0, len(DATA), 500_000)
        with ThreadPoolExecutor(6) as pool:
            found = list(pool.map(lambda at: file.raw.pread(500_000, at), offsets))
        assert b"".join(found) == DATA


def test_modes_work_as_for_local_files(fs, here, tmp_path):
    def use(opening, path):
        with opening(path, "x", encoding="utf-8") as file:
            file.write("één\n")
        with opening(path, "ab") as file:
            seen = [file.tell(), file.write(b"two\n")]
        with opening(path, "r+b") as file:
            seen += [file.read(2), file.write(b"E"), file.seek(20), file.write(b"!")]
            seen += [file.truncate(30), file.seek(0), file.read()]
        with opening(path, "w+b") as file:
            seen += [file.read(), file.write(b"a\nb"), file.seek(0), file.read()]
        with opening(path, "r") as file:
            seen += list(file)
            with pytest.raises(io.UnsupportedOperation):
                file.write("x")
        return seen

    assert use(fs.open, f"{here}/f") == use(open, tmp_path / "f")


def test_fsync_shows_the_data_to_others(fs, here, cluster_fs, web_fs):
    with fs.open(f"{here}/f", "w") as file:
        for text in ("a", "ab"):
            file.write(text[-1])
            fs.fsync(file)
            assert get(cluster_fs, f"{here}/f") == get(web_fs, f"{here}/f") == text.encode()


def test_a_replacement_appears_whole_or_not_at_all(fs, here):
    path = f"{here}/f"
    put(fs, path, b"old")
    fs.setxattr(path, "user.note", b"stays")

    def fail():
        with fs.replace(path) as file:
            file.write(DATA[:500_000])
            raise KeyError

    with pytest.raises(KeyError):
        fail()
    with fs.replace(path, "w") as file:
        file.write("new")
        file.close()
        assert get(fs, path) == b"old"
    assert (get(fs, path), fs.getxattr(path, "user.note")) == (b"new", b"stays")
    assert [one.name for one in fs.scandir(here)] == ["f"]


def test_an_exclusive_replacement_loses_to_a_file_that_comes_meanwhile(fs, here):
    with pytest.raises(FileExistsError), fs.replace(f"{here}/f", "xb"):
        put(fs, f"{here}/f", b"first")
    assert get(fs, f"{here}/f") == b"first"


def test_a_reader_never_mixes_two_versions(fs, here, cluster_fs):
    put(fs, f"{here}/f", DATA[: 2 << 20])
    with fs.open(f"{here}/f", buffering=0) as file:
        file.read(10)
        with cluster_fs.open(f"{here}/f", "r+b") as writer:
            writer.seek(1 << 20)
            writer.write(b"changed")
        with pytest.raises(OSError, match=f"Errno {errno.ESTALE}"):
            file.pread(7, 1 << 20)


ERRORS = [
    (errno.ENOENT, "stat", "no"),
    (errno.ENOENT, "open", "no"),
    (errno.ENOENT, "open", "no/f", "wb"),
    (errno.ENOENT, "open", "no", "r+b"),
    (errno.EEXIST, "open", "f", "xb"),
    (errno.EISDIR, "open", "d"),
    (errno.EISDIR, "open", "d", "wb"),
    (errno.ENOTDIR, "open", "f/x", "wb"),
    (errno.ENAMETOOLONG, "open", "n" * 256, "wb"),
    (errno.ENOTDIR, "scandir", "f"),
    (errno.EEXIST, "mkdir", "d"),
    (errno.ENOENT, "mkdir", "no/d"),
    (errno.EISDIR, "remove", "d"),
    (errno.ENOENT, "remove", "no"),
    (errno.ENOTEMPTY, "rmdir", "d"),
    (errno.ENOTDIR, "rmdir", "f"),
    (errno.ENOENT, "rename", "no", ":g"),
    (errno.EISDIR, "rename", "f", ":d"),
    (errno.EINVAL, "rename", "d", ":d/e/x"),
    (errno.EISDIR, "copy", "d", ":g"),
    (errno.EINVAL, "copy", "f", ":f"),
    (errno.ENODATA, "getxattr", "f", "user.no"),
    (errno.ENODATA, "removexattr", "f", "user.no"),
    (errno.ENOTSUP, "setxattr", "f", "other.name", b""),
    (errno.ENOENT, "restore", "no"),
]


def test_errors_have_errno_and_filename(fs, here):
    fs.mkdir(f"{here}/d/e", parents=True)
    put(fs, f"{here}/f")
    for number, call, name, *more in ERRORS:
        more = [f"{here}/{one[1:]}" if one[:1] == ":" else one for one in more]
        with pytest.raises(type(OSError(number, ""))) as caught:
            getattr(fs, call)(f"{here}/{name}", *more)
        assert (caught.value.errno, caught.value.filename) == (number, f"{here}/{name}"), call


def test_names_are_listed_walked_renamed_copied_and_removed(fs, here):
    odd = "ü %2F+?#\udcff"
    fs.mkdir(f"{here}/a/b", parents=True)
    fs.mkdir(f"{here}/a", exist_ok=True)
    put(fs, f"{here}/a/b/{odd}", b"1")
    put(fs, f"{here}/g", b"22")
    fs.copy(f"{here}/a", f"{here}/c", recursive=True)
    with pytest.raises(OSError, match=f"Errno {errno.EINVAL}"):
        fs.copy(f"{here}/a", f"{here}/a/b/again", recursive=True)
    fs.copy(f"{here}/g", f"{here}/c/b/{odd}")
    with pytest.raises(FileExistsError):
        fs.rename(f"{here}/g", f"{here}/a/b/{odd}", replace=False)
    fs.rename(f"{here}/a/b/{odd}", f"{here}/g")
    assert (get(fs, f"{here}/g"), get(fs, f"{here}/c/b/{odd}")) == (b"1", b"22")
    fs.rmdir(f"{here}/a/b")
    assert list(fs.walk(here)) == [
        (here, ["a", "c"], ["g"]),
        (f"{here}/a", [], []),
        (f"{here}/c", ["b"], []),
        (f"{here}/c/b", [], [odd]),
    ]
    fs.remove(f"{here}/c", recursive=True)
    fs.remove(f"{here}/c", missing_ok=True)
    assert [one.path for one in fs.scandir(here)] == [f"{here}/a", f"{here}/g"]


def test_both_backends_report_the_same_attributes(cluster_fs, web_fs, here):
    put(web_fs, f"{here}/f", b"abc")
    found = web_fs.stat(f"{here}/f")
    assert (found.is_file, found.size_bytes, bool(found.owner)) == (True, 3, True)
    assert cluster_fs.stat(f"{here}/f") == found._replace(owner="")


def test_extended_attributes(fs, here):
    for name, value in (("user.b", bytes(range(256))), ("user.a ü", b"")):
        fs.setxattr(here, name, value)
        assert fs.getxattr(here, name) == value
    fs.removexattr(here, "user.b")
    assert fs.listxattr(here) == ["user.a ü"]


def test_trash_and_versions(fs, here, web_fs):
    path = f"{here}/d/f"
    web_fs.mkdir(f"{here}/d")
    for data in (b"one", b"three"):
        put(web_fs, path, data)  # the trash keeps for the full time what a gateway replaces
    (old,) = fs.versions(path)
    assert (old.path, old.how, old.size_bytes) == (path, "replaced", 3)
    fs.restore(path, old.id)
    assert get(fs, path) == b"one"
    web_fs.remove(f"{here}/d", recursive=True)
    assert [(one.path, one.how) for one in fs.trash(here)] == [(f"{here}/d", "removed")]
    fs.restore(f"{here}/d")
    assert get(fs, path) == b"one"


def test_snapshots(cluster_fs, web_fs, here):
    path = f"{here}/f"
    put(cluster_fs, path, b"then")
    snapshot = cluster_fs.create_snapshot("s")
    assert cluster_fs.snapshots() == [snapshot]
    for fs in (cluster_fs, web_fs):
        with cluster_fs.open(path, "r+b") as file:
            file.write(b"now!")
        assert get(cluster_fs, snapshot.path + path) == b"then"
        fs.restore(path, next(one.id for one in fs.versions(path) if one.how == "snapshot"))
        assert get(fs, path) == b"then"
    with pytest.raises(OSError, match=f"Errno {errno.ENOTSUP}.*client.toml"):
        web_fs.snapshots()
    cluster_fs.remove_snapshot("s")
    assert cluster_fs.snapshots() == []


def test_changes(fs, here, backend):
    if backend == "cluster" and os.getuid():
        with pytest.raises(PermissionError):
            fs.changes(here)
        return
    put(fs, f"{here}/old")
    first = fs.changes(here)
    assert {one.path for one in first.changes} == {here, f"{here}/old"}
    fs.rename(f"{here}/old", f"{here}/new")

    def is_reported():
        found = {one.path: bool(one.stat) for one in fs.changes(here, first.cursor).changes}
        return found.items() >= {f"{here}/old": False, f"{here}/new": True}.items()

    until(is_reported, 60)
    with pytest.raises(OSError, match=f"Errno {errno.EINVAL}"):
        fs.changes(here, "nonsense")


def test_close_reports_a_full_quota(fs, here, site):
    assert main.run(["quota", "set", here, "--bytes", "1M", "--config", site.config]) == 0

    def write():
        with fs.open(f"{here}/f", "wb", buffering=len(DATA) + 1) as file:
            file.write(DATA)

    with pytest.raises(OSError, match=f"Errno {errno.EDQUOT}"):
        write()


def test_connecting_fails_with_the_cause(site, tmp_path, monkeypatch):
    monkeypatch.delenv("DFS_WEB_TOKEN", raising=False)
    for number, *arguments in (
        (errno.EACCES, site.url, "wrong"),
        (errno.EINVAL, site.url),
        (errno.EINVAL, site.url, "a\nb"),
        (errno.EINVAL, site.url.replace("http", "ftp"), site.token),
        (errno.EINVAL, site.config, site.token),
        (errno.ENOTSUP, site.url + "/elsewhere", site.token),
        (errno.ENOENT, tmp_path / "client.toml"),
    ):
        with pytest.raises(OSError, match=f"Errno {number}") as caught:
            dfs.connect(*arguments)
        assert site.token not in str(caught.value)
