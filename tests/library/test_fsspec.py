"""`dfs://` with fsspec's own test suite, and with the programs that use fsspec."""

import pickle
import posixpath

import fsspec
import pytest
from fsspec.tests import abstract

from dfs.fsspec import DfsFileSystem, _shared

pytestmark = pytest.mark.mount
fsspec.register_implementation("dfs", DfsFileSystem, clobber=True)


def edge_cases(test):
    """Patterns are expanded above the backends, so their many edge cases need only one."""
    usual = pytest.mark.long_except("fil?1-False-None-expected0-cluster")
    return usual(pytest.mark.parametrize("backend", ["cluster"])(test))


@pytest.fixture(scope="module", autouse=True)
def _disconnect(site):
    yield
    for backend in ("cluster", "web"):
        DfsFileSystem(**site.options(backend)).fs.close()
    DfsFileSystem.clear_instance_cache()
    _shared.cache_clear()


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, site, backend):
        return fsspec.filesystem("dfs", **site.options(backend))

    @pytest.fixture
    def fs_join(self):
        return posixpath.join

    @pytest.fixture
    def fs_path(self, here):
        return here


@pytest.mark.long_except("cluster")
class TestCopy(abstract.AbstractCopyTests, Fixtures):
    test_copy_glob_edge_cases = edge_cases(abstract.AbstractCopyTests.test_copy_glob_edge_cases)


@pytest.mark.long_except("cluster")
class TestGet(abstract.AbstractGetTests, Fixtures):
    test_get_glob_edge_cases = edge_cases(abstract.AbstractGetTests.test_get_glob_edge_cases)


@pytest.mark.long_except("cluster")
class TestPut(abstract.AbstractPutTests, Fixtures):
    test_put_glob_edge_cases = edge_cases(abstract.AbstractPutTests.test_put_glob_edge_cases)


class TestOpen(abstract.AbstractOpenTests, abstract.AbstractPipeTests, Fixtures):
    pass


class TestMore(Fixtures):
    def test_ranges_and_pickling(self, fs, here):
        path = f"dfs:/{here}/new/f"
        fs.pipe_file(path, b"0123456789")
        found = fs.cat_ranges([path] * 3 + [path + "x"], [0, -3, 8, 0], [2, None, 99, 1])
        assert found[:3] == [b"01", b"789", b"89"]
        assert isinstance(found[3], FileNotFoundError)
        with fs.open(path) as file:
            file.seek(4)
            assert pickle.loads(pickle.dumps(file)).read() == b"456789"  # noqa: S301
        assert pickle.loads(pickle.dumps(fs)).size(path) == 10  # noqa: S301

    def test_appending_moving_and_transactions(self, fs, here):
        for text in "ab":
            with fs.open(f"{here}/d/f", "a") as file:
                file.write(text)
        with fs.transaction:
            fs.pipe_file(f"{here}/d/g", b"g")
            assert not fs.exists(f"{here}/d/g")
        with pytest.raises(TypeError), fs.open(f"{here}/d/g", "wb") as file:
            file.write(None)
        fs.mv(f"{here}/d", f"{here}/e", recursive=True)
        assert fs.cat(f"{here}/*/*") == {f"{here}/e/f": b"ab", f"{here}/e/g": b"g"}


def test_the_variables_of_the_commands_count(site, here, monkeypatch, tmp_path):
    monkeypatch.delenv("DFS_CONFIG", raising=False)
    for name, value in (site.variables | {"XDG_DATA_HOME": str(tmp_path)}).items():
        monkeypatch.setenv(name, value)
    assert DfsFileSystem(skip_instance_cache=True).fs.stat(here).owner
    monkeypatch.setenv("DFS_CONFIG", site.config)
    assert not DfsFileSystem(skip_instance_cache=True).fs.stat(here).owner


def test_what_is_found_below_a_path_without_a_slash_begins_with_that_path(site, here):
    fs = fsspec.filesystem("dfs", config=site.config)
    fs.pipe_file(f"{here}/table/0", b"")
    for top in (here, here[1:]):
        found = fs.find(top, withdirs=True, detail=True)
        assert list(found) == [top, f"{top}/table", f"{top}/table/0"]
        assert [one["name"] for one in found.values()] == list(found)
    assert fs.find(f"dfs:/{here}") == [f"{here}/table/0"]


@pytest.mark.long(needs="pandas, pyarrow and Dask")
def test_partitioned_parquet_with_pandas_pyarrow_and_dask(site, backend, here):
    pandas, parquet = pytest.importorskip("pandas"), pytest.importorskip("pyarrow.parquet")
    options, url = site.options(backend), f"dfs:/{here}/table"
    options = {name.replace("url", "endpoint_url"): value for name, value in options.items()}
    frame = pandas.DataFrame({"part": [n % 4 for n in range(1000)], "n": range(1000)})
    frame.to_parquet(url, partition_cols=["part"], storage_options=options)
    assert sorted(pandas.read_parquet(url, storage_options=options)["n"]) == list(range(1000))
    fs = fsspec.filesystem("dfs", **options)
    table = parquet.read_table(f"{here}/table", filesystem=fs, filters=[("part", "=", 1)])
    parquet.write_to_dataset(table, f"{here}/one", partition_cols=["part"], filesystem=fs)
    assert parquet.read_table(f"{here}/one", filesystem=fs).num_rows == 250
    assert parquet.read_table(f"{here[1:]}/one", filesystem=fs).num_rows == 250

    distributed, frames = pytest.importorskip("distributed"), pytest.importorskip("dask.dataframe")
    how = {"n_workers": 2, "threads_per_worker": 2, "dashboard_address": None, "host": "127.0.0.1"}
    with distributed.LocalCluster(processes=True, **how) as cluster, distributed.Client(cluster):
        assert frames.read_parquet(url, storage_options=options)["n"].sum().compute() == 499_500
