"""One real cluster with a gateway, a mount and an audit trail, and devices that run in the test."""

import os
import re
import secrets
import time
from pathlib import Path

import pytest
import urllib3

import dfs
from dfs.remote.crypt import keyring, keys
from tests.across.office import TEAM, Office, Person
from tests.drive.colleagues import SmallOffice
from tests.drive.laptops import QuickLaptop
from tests.local.driver import Local
from tests.waiting import until


class Clinic(SmallOffice):
    def __init__(self, local: Local) -> None:
        printed = local.ok(
            "up", "--web", "--masters", 1, "--chunkservers", 1, "--mount", local.mount
        )
        (self.url,) = re.findall(r"DFS_WEB_URL=(\S+)", printed)
        self.local, self.mount, self.config = local, local.mount, f"{local.root}/client.toml"
        self._variables = os.environ | {"DFS_CONFIG": self.config}
        self._http = urllib3.PoolManager(retries=False, timeout=60)
        self.ann, self.bob = (Person(self, name, "--groups", "sales") for name in ("ann", "bob"))
        self.dfs("user", "folder", TEAM, "--group", "sales")
        self.dfs("audit", "on", "--reads")


class Desk(QuickLaptop):
    """A device with a login of `dfs drive`, or with the cluster's key for the person None."""

    def __init__(self, home: Path, clinic: Clinic, person: Person | None) -> None:
        super().__init__(home, (clinic.url, person and clinic.device_token(person)))
        self.home, self.clinic = home, clinic
        home.mkdir()
        self.variables["XDG_DATA_HOME"] = str(home / "data")
        if person is None:
            self.variables["DFS_CONFIG"] = clinic.config
        else:
            self.variables.pop("DFS_CONFIG", None)
            self.ok("login", self.url, "--token", self.token, "--device", home.name)

    def run(self, *words, code: int = 0) -> str:
        """Returns the output, or the errors if they are expected."""
        done = self.dfs(*words)
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    def fails(self, text: str, *words, code: int = 1) -> None:
        printed = self.run(*words, code=code)
        assert (text in printed, printed.count("\n")) == (True, 1), printed

    def create(self, above: str = TEAM) -> Desk:
        self.path, self.passphrase = f"{above}/{secrets.token_hex(4)}", self.home / "hr.pass"
        self.run("crypt", "create", "hr", self.path, "--output", self.passphrase)
        return self

    def unlock(self, other: Desk, *where: str) -> Desk:
        self.path, self.passphrase = other.path, other.passphrase
        where = where or (self.path,)
        self.run("crypt", "unlock", "hr", *where, "--passphrase-file", self.passphrase)
        return self

    def put(self, path: str, data: bytes) -> None:
        (self.home / "up").write_bytes(data)
        self.run("put", self.home / "up", f"crypt://hr/{path}")

    def get(self, path: str, name: str = "hr") -> bytes:
        self.run("get", f"crypt://{name}/{path}", self.home / "down")
        return (self.home / "down").read_bytes()

    def wait_until_kept(self, path: str) -> None:
        """The trash keeps a name only for a multiple of its age."""
        born_s = self.stored(path).stat().st_ctime
        until(lambda: time.time() > born_s + 3)

    def stored(self, path: str = "") -> Path:
        """Return a file's ciphertext on the mount."""
        key = keys.Key.parse(self.run("crypt", "export-key", "hr"))
        names = (key.names.encrypt(one.encode()).decode() for one in path.split("/") if one)
        return Office.on_mount(self.clinic, self.path).joinpath(*names)


@pytest.fixture(scope="package")
def clinic(tmp_path_factory):
    if os.getuid() != 0:
        pytest.skip("only root makes accounts")
    local = Local(tmp_path_factory.mktemp("clinic"))
    try:
        yield Clinic(local)
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.fixture
def desk_of(clinic, tmp_path, monkeypatch, expected_logs):
    """The first desk is also the one of the library."""
    expected_logs("did not answer .* in time|session not kept alive")  # on a busy machine
    monkeypatch.setattr(keys, "COST", keys.COST_MIN)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "pc1/config"))
    numbers = iter(range(1, 10))
    return lambda person: Desk(tmp_path / f"pc{next(numbers)}", clinic, person)


@pytest.fixture(params=["cluster", "web"])
def desk(request, desk_of, clinic) -> Desk:
    """It has made crypt://hr."""
    return desk_of(clinic.ann if request.param == "web" else None).create()


@pytest.fixture
def ann(desk_of, clinic) -> Desk:
    return desk_of(clinic.ann).create()


@pytest.fixture
def fs(desk):
    assert keyring.get("hr")
    with dfs.connect("crypt://hr") as connected:
        yield connected
