"""No call of fsspec reports success for what it did not do, or removes what it was not asked to."""

import errno
import gc
import gzip
import subprocess
import sys

import fsspec
import pytest
from fsspec.callbacks import Callback

from dfs.fsspec import DfsFileSystem, _shared
from tests.waiting import until

pytestmark = pytest.mark.mount
fsspec.register_implementation("dfs", DfsFileSystem, clobber=True)


@pytest.fixture(scope="module", autouse=True)
def _disconnect(site):
    yield
    for backend in ("cluster", "web"):
        DfsFileSystem(**site.options(backend)).fs.close()
    DfsFileSystem.clear_instance_cache()
    _shared.cache_clear()


@pytest.fixture
def fs(site, backend):
    return DfsFileSystem(**site.options(backend))


def make(fs, here, names):
    """Each file has its first name as its contents."""
    fs.pipe({f"{here}/{name}": name.encode() for name in names.split()})


def tree(fs, here):
    return {path[len(here) + 1 :]: fs.cat_file(path).decode() for path in fs.find(here)}


def command(site, *words):
    subprocess.run(
        [sys.executable, "-m", "dfs.cli.main", "--config", site.config, *words], check=True
    )


@pytest.mark.parametrize("compression", [None, "gzip", "bz2", "xz", "zip"])
def test_text_is_saved_by_close_and_dropped_by_an_exception(fs, here, compression):
    path = f"{here}/f"
    options = {"compression": compression, "encoding": "utf-16"}
    with fs.open(path, "x", **options) as file:
        file.write("Größe")
    assert fs.read_text(path, **options) == "Größe"
    with pytest.raises(TypeError), fs.open(path, "w", **options) as file:
        file.writelines(["half", None])
    del file
    with pytest.raises(LookupError):
        fs.open(path, "w", compression=compression, encoding="none")
    assert fs.read_text(path, **options) == "Größe"


def test_a_file_that_its_wrapper_leaves_open_is_saved(fs, here):
    with gzip.open(fs.open(f"{here}/f.gz", "wb"), "wb") as file:
        file.write(b"a")
    with fs.open(f"{here}/f.gz", "ab", compression="infer") as file:
        file.write(b"b")
    fs.open(f"{here}/f.gz", "wb")  # neither written nor closed
    assert fs.cat(f"{here}/f.gz", compression="gzip") == b"ab"


def test_transactions_cover_appends_open_files_and_inner_blocks(fs, here):
    def write(last):
        with fs.transaction:
            fs.pipe_file(f"{here}/log", b"+", mode="append")
            fs.open(f"{here}/open", "w").write("text")
            with fs.transaction:
                fs.pipe(f"{here}/inner", b"i")
            fs.open(f"{here}/log", last).close()

    make(fs, here, "log")
    with pytest.raises(OSError, match="in place"):
        write("r+b")
    assert tree(fs, here) == {"log": "log"}
    write("rb")
    assert tree(fs, here) == {"log": "log+", "open": "text", "inner": "i"}


def below(here, names):
    return f"{here}/{names}" if isinstance(names, str) else [f"{here}/{one}" for one in names]


@pytest.mark.parametrize(
    ("source", "target", "maxdepth", "expected"),
    [
        ("a/x", "b/", None, "b/x a/d/y b/d/z"),
        ("a", "b", None, "b/a/x b/a/d/y b/d/z"),
        ("a/", "b", None, "b/x b/d/y b/d/z"),
        ("a/*", "b", None, "b/x b/d/y b/d/z"),
        ("a", "c", 1, "c/x a/d/y b/d/z"),
        ("a/x", "a/", None, "a/x a/d/y b/d/z"),
        (["a", "b"], ["c", "e"], None, "c/x c/d/y e/d/z"),
        (["a/d", "a/x"], "c", None, "c/x c/d/y b/d/z"),
    ],
)
def test_moved_files_stay_the_same_files(fs, here, source, target, maxdepth, expected):
    make(fs, here, "a/x a/d/y b/d/z")
    inodes = [fs.info(path)["ino"] for path in below(here, ["a/x", "a/d/y", "b/d/z"])]
    fs.mv(below(here, source), below(here, target), recursive=True, maxdepth=maxdepth)
    found = {path: one["ino"] for path, one in fs.find(here, detail=True).items()}
    assert found == dict(zip(below(here, expected.split()), inodes, strict=True))


def test_calls_that_would_lose_a_file_change_nothing(fs, here):
    make(fs, here, "a/x a/old/y b/x")
    before = tree(fs, here)
    for calls, source, target, reason in (
        ([fs.mv], "a/*", "a/old/", "into itself"),
        ([fs.mv], "a", "a/old/", "into itself"),
        ([fs.mv, fs.cp], ["a/x", "b/x"], "c/", "Both"),
        ([fs.mv, fs.cp], ["a/x", "b/x"], ["b/x", "a/x"], "before its turn"),
        ([fs.mv, fs.cp], ["a/x", "b/x"], ["c"], "2 sources"),
        ([fs.mv, fs.cp], ["a/x", "missing"], "c/", "No such file"),
    ):
        for call in calls:
            with pytest.raises((OSError, ValueError), match=reason):
                call(below(here, source), below(here, target), recursive=True)
    assert tree(fs, here) == before


def test_a_move_into_a_volume_keeps_permissions(fs, site, cluster_fs, here):
    cluster_fs.mkdir(f"{here}/limited", 0o777)
    command(site, "volume", "create", f"{here}/limited")
    cluster_fs.mkdir(f"{here}/a", 0o1777)
    make(fs, here, "a/x f limited/f")
    fs.mv([f"{here}/a", f"{here}/f"], f"{here}/limited", recursive=True)
    assert tree(fs, here) == {"limited/a/x": "a/x", "limited/f": "f"}
    assert fs.info(f"{here}/limited/a")["mode"] & 0o7777 == 0o1777


def test_names_that_exist_are_no_patterns(fs, here, tmp_path):
    make(fs, here, "r[1] r1 d[1]/x d1/x")
    assert fs.cat(f"{here}/r[1]") == b"r[1]"
    fs.get(f"{here}/r*", tmp_path)
    fs.put(tmp_path / "r[1]", f"{here}/put")
    fs.cp(f"{here}/r[1]", f"{here}/copy")
    fs.rm([f"{here}/r[1]", f"{here}/d[1]/*"])
    assert tree(fs, here) == {"r1": "r1", "d1/x": "d1/x", "put": "r[1]", "copy": "r[1]"}
    fs.rm(f"{here}/*/", recursive=True)
    assert sorted(tree(fs, here)) == ["copy", "put", "r1"]


def test_links_are_followed_by_copies_only(fs, site, here, tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "real/x").write_text("x")
    (tmp_path / "link").symlink_to("real")
    fs.put(tmp_path, f"{here}/put", recursive=True)
    assert tree(fs, f"{here}/put") == {"link/x": "x", "real/x": "x"}
    command(site, "put", "-r", str(tmp_path), f"{here}/t")
    cluster = DfsFileSystem(site.config)
    cluster.cp(f"{here}/t", f"{here}/copy", recursive=True)
    assert tree(cluster, f"{here}/copy") == {"link/x": "x", "real/x": "x"}
    cluster.rm(f"{here}/t/link", recursive=True, maxdepth=2)
    assert tree(cluster, f"{here}/t") == {"real/x": "x"}
    (tmp_path / "real/up").symlink_to("..")
    with pytest.raises(OSError, match="directory above it"):
        fs.put(tmp_path, f"{here}/loop", recursive=True)


def test_what_cannot_be_listed_is_not_taken_for_empty(site, cluster_fs, here, tmp_path):
    cluster_fs.mkdir(f"{here}/a/closed", 0o700, parents=True)
    web = DfsFileSystem(**site.options("web"))
    for source in (here, f"{here}/**"):
        with pytest.raises(PermissionError):
            web.get(source, tmp_path, recursive=True)
    with pytest.raises(PermissionError):
        web.get_mapper(here).clear()
    with pytest.raises(PermissionError):
        list(DfsFileSystem(url=site.url, token=site.token[:-4]).walk(here))
    assert site.token not in web.to_json(include_password=False)


def test_a_failed_download_leaves_local_files_as_they_were(fs, here, tmp_path):
    class Breaking(Callback):
        def relative_update(self, inc=1):
            raise OSError(errno.EIO, "broken")

    make(fs, here, "f")
    (tmp_path / "old").write_text("old")
    for name in ("old", "new"):
        with pytest.raises(OSError, match="broken"):
            fs.get_file(f"{here}/f", tmp_path / name, Breaking())
    assert {one.name: one.read_text() for one in tmp_path.iterdir()} == {"old": "old"}
    fs.get_file(f"{here}/f", tmp_path / "old")
    assert (tmp_path / "old").read_text() == "f"


@pytest.mark.parametrize("cache", ["simplecache", "filecache", "blockcache"])
def test_caching_wrappers_write_through(fs, here, tmp_path, cache):
    cached = fsspec.filesystem(cache, fs=fs, cache_storage=str(tmp_path))
    with cached.open(f"{here}/f[1]", "w") as file:
        file.write("text")
    cached.mv(f"{here}/f[1]", f"{here}/g[1]")
    assert tree(fs, here) == {"g[1]": "text"}
    assert cached.cat(f"{here}/g[1]") == b"text"


def test_the_entries_of_a_private_directory_stay_in_a_private_one(fs, here):
    fs.fs.mkdir(f"{here}/d", 0o700)
    make(fs, here, "d/a d/deeper/b")
    fs.cp(f"{here}/d", f"{here}/copied", recursive=True)
    fs.mv(f"{here}/d", f"{here}/moved", recursive=True, maxdepth=1)
    assert [fs.fs.stat(f"{here}/{name}").mode & 0o777 for name in ("copied", "moved")] == [
        0o700
    ] * 2


def test_a_link_never_replaces_its_own_target(site, fs, here, tmp_path):
    make(fs, here, "a")
    (tmp_path / "link").symlink_to("a")
    command(site, "put", "-r", tmp_path / "link", f"{here}/link")
    with pytest.raises(OSError, match="link cannot replace"):
        fs.mv(f"{here}/link", f"{here}/a")


def test_a_file_that_is_collected_in_the_connections_thread_is_written(fs, here):
    async def collect(_):
        held.clear()
        gc.collect(0)

    held = [fs.open(f"{here}/f", "wb")]
    held[0].write(b"late")
    fs.fs._aio._connection.loop().submit(collect).result()
    until(lambda: fs.exists(f"{here}/f") and fs.cat_file(f"{here}/f") == b"late", 60)
