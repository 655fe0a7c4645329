"""`dfs kms` and `dfs class key --kms` on a real cluster, with a fake service on loopback."""

import json
import os
import stat
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.cli.exits import Exit
from dfs.config import ENVIRONMENT_VARIABLE
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store.buckets import Buckets
from dfs.net.kms.wrapped import parse_key_file
from dfs.runtime.real import RealEnv
from tests.cli.conftest import Dfs, running_cluster
from tests.kms.rig import default_encryption
from tests.kms.services import OPERATOR, SERVER, FakeService
from tests.support.endpoints import free_port, listens
from tests.waiting import until

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root manages key ids")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    yield from running_cluster(tmp_path_factory.mktemp("kms"))


@pytest.fixture(scope="module")
def service(cluster: Path) -> Iterator[FakeService]:
    made, port, stop = FakeService(), free_port(), threading.Event()
    made.create("packs", "acme")

    async def serve() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(made.run, f"127.0.0.1:{port}", RealEnv("kms"))
            await trio.to_thread.run_sync(stop.wait)
            nursery.cancel_scope.cancel()

    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    (cluster / "kms.toml").write_text(f'address = "http://127.0.0.1:{port}"\ntoken_file = "server"')
    (cluster / "server").write_text(made.token(SERVER))
    (cluster / "operator").write_text(made.token(OPERATOR))
    until(lambda: listens(port))
    yield made
    stop.set()
    thread.join()


@pytest.fixture
def operator(dfs: Dfs, cluster: Path, service: FakeService):
    """Runs a command with the operator's token."""
    return lambda *words: dfs(*words, "--token-file", cluster / "operator")


def test_a_key_file_is_wrapped_rewrapped_and_unwrapped(dfs, operator, service, tmp_path):
    key = partial(operator, "class", "key", "a", "--dir", tmp_path / "links")
    assert dfs("class", "key", "a", "--dir", tmp_path / "keys") == Exit.OK
    file = tmp_path / "keys/a.key"
    file.chmod(0o640)
    (tmp_path / "links").mkdir()
    (tmp_path / "links/a.key").symlink_to(file)
    plain = file.read_bytes()
    for version in (1, 2):
        assert key("--kms", "packs") == Exit.OK
        assert f"the existing key is wrapped with version {version} of packs" in dfs.err
        assert service.plain(parse_key_file(file.read_bytes())) == parse_key_file(plain)
        assert plain.strip() not in file.read_bytes()
        service.rotate("packs")
    assert key("--unwrap") == Exit.OK
    assert (file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) == (plain, 0o640)
    assert list(file.parent.iterdir()) == [file]


def test_a_refusal_is_one_line_and_leaves_the_files(dfs, operator, service, tmp_path):
    def refused(run, code, why, *words):
        before = {path: path.read_bytes() for path in tmp_path.iterdir()}
        assert (run("class", "key", *words, "--dir", tmp_path), dfs.out) == (code, b"")
        assert why in dfs.err
        assert dfs.err.count("\n") == 1
        assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before

    dfs("class", "key", "plain", "--dir", tmp_path)
    (tmp_path / "junk.key").write_text('{"format": ')
    for name in ("plain", "new"):
        refused(dfs, Exit.USAGE, "lacks that path, or it has expired", name, "--kms", "packs")
        refused(operator, Exit.USAGE, "no transit key pakcs", name, "--kms", "pakcs")
        refused(operator, Exit.USAGE, "cannot be the name", name, "--kms", "")
        service.seal()
        refused(operator, Exit.UNREACHABLE, "is sealed", name, "--kms", "packs")
        service.unseal()
    refused(operator, Exit.USAGE, "has no key", "junk", "--kms", "packs")
    refused(operator, Exit.USAGE, "is not wrapped", "plain", "--unwrap")
    refused(operator, Exit.USAGE, "No such file", "new", "--unwrap")
    refused(operator, Exit.USAGE, "No such file", "new", "--kms", "packs", "--kms-file", "/absent")
    assert operator("class", "key", "new", "--dir", tmp_path) == Exit.USAGE


def test_a_new_key_needs_no_cluster_but_must_not_take_a_name_of_one(
    dfs, operator, cluster, tmp_path, monkeypatch
):
    assert operator("class", "key", "archive", "--kms", "packs") == Exit.OK
    assert "a new key is wrapped" in dfs.err
    assert stat.S_IMODE((cluster / "keys/archive.key").stat().st_mode) == 0o600
    assert dfs("class", "create", "secret", "--key", "archive") == Exit.OK
    elsewhere = "class", "key", "archive", "--kms", "packs", "--dir", tmp_path
    assert operator(*elsewhere) == Exit.USAGE
    assert "is missing, but is on 3 chunkservers" in dfs.err
    monkeypatch.delenv(ENVIRONMENT_VARIABLE)
    assert operator(*elsewhere, "--kms-file", cluster / "kms.toml") == Exit.OK


@as_root
def test_a_key_id_is_added_rotated_shown_and_removed(dfs, operator, service):
    async def set_default(session) -> int:
        default = encryption.configuration_in(default_encryption("acme"))

        def change(bucket):
            bucket.settings = {encryption.CONFIGURATION: default}
            return bucket

        await Buckets(session.env, session.client).documents.change("two", change)
        return 0

    for name in ("one", "two"):
        dfs.ok("mkdir", f":/{name}")
        dfs.ok("s3", "bucket", "add", f":/{name}")
    dfs.inside(set_default)
    dfs.ok("audit", "on")
    assert operator("kms", "add", "acme", "--bucket", "one") == Exit.OK
    assert "'acme' of the bucket two was not added for it" in dfs.err
    assert dfs.ok("kms", "add", "acme", "--bucket", "two") == [
        "the key id acme may be used in one, two"
    ]
    assert operator("kms", "rotate", "acme") == Exit.OK
    assert dfs.out == b"acme has 2 data keys, wrapped with version 2 of acme\n"
    assert operator("kms", "rotate", "acne") == Exit.USAGE
    service.rotate("acme")
    assert operator("kms", "status") == Exit.OK
    assert dfs.out.decode().splitlines()[-1].split() == [
        "s3",
        "acme",
        "acme",
        "v2",
        "v3",
        "ok",
        "one,",
        "two",
    ]
    assert operator("kms", "rewrap", "acme") == Exit.OK
    row = dfs.json("kms", "status")["keys"][-1]
    assert (row["oldest_version"], row["newest_version"], row["data_keys"]) == (3, None, 2)
    service.seal()
    assert dfs("kms", "status", "--json") == Exit.FAILURE
    [problem] = json.loads(dfs.out)["problems"]
    assert "is sealed" in problem
    assert dfs.ok("kms", "remove", "acme", "--bucket", "one")[0].endswith("used in two")
    assert dfs("kms", "remove", "acme", "--bucket", "one") == Exit.USAGE
    service.unseal()
    until(lambda: "kms rotate acme" in "".join(dfs.ok("audit", "show")))
