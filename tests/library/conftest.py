"""One real cluster with a web gateway. A test runs with each backend, in a directory of its own."""

import itertools
import re
from dataclasses import dataclass

import pytest

import dfs
from tests.local.driver import Local

NUMBERS = itertools.count()


@dataclass
class Site:
    config: str
    url: str
    token: str

    def options(self, backend):
        """The storage options of fsspec. Their values are the arguments of `connect`."""
        if backend == "cluster":
            return {"config": self.config}
        return {"url": self.url, "token": self.token}

    @property
    def variables(self):
        return {"DFS_WEB_URL": self.url, "DFS_WEB_TOKEN": self.token}


@pytest.fixture(scope="package")
def site(tmp_path_factory):
    local = Local(tmp_path_factory.mktemp("library"))
    try:
        printed = local.ok("up", "--web", "--masters", 1, "--chunkservers", 1)
        url, token = re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", printed, re.MULTILINE)
        yield Site(str(local.root / "client.toml"), url, token)
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.fixture(scope="package")
def cluster_fs(site):
    with dfs.connect(site.config) as fs:
        yield fs


@pytest.fixture(scope="package")
def web_fs(site):
    with dfs.connect(site.url, site.token) as fs:
        yield fs


@pytest.fixture(params=["cluster", "web"])
def backend(request):
    return request.param


@pytest.fixture
def fs(request, backend):
    return request.getfixturevalue(f"{backend}_fs")


@pytest.fixture
def here(cluster_fs, expected_logs):
    expected_logs("did not answer .* in time|session not kept alive")  # on a busy machine
    path = f"/test-{next(NUMBERS)}"
    cluster_fs.mkdir(path, 0o777)
    return path


def put(fs, path, data=b""):
    with fs.replace(path) as file:
        file.write(data)


def get(fs, path):
    with fs.open(path) as file:
        return file.read()
