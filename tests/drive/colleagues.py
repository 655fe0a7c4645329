"""Ann and Bob at a real gateway, and fixtures for Bob's laptop and for what Ann shares with him."""

import os
import re
import secrets
from urllib.parse import quote, urlencode

import pytest
import urllib3

from dfs.gateway.accounts.tokens import digest_of
from tests.across.office import TEAM, Office, Person
from tests.drive.laptops import QuickLaptop
from tests.local.driver import Local


class SmallOffice(Office):
    """It has no mount, no S3 and no audit trail."""

    def __init__(self, local: Local) -> None:
        printed = local.ok("up", "--web", "--masters", 1, "--chunkservers", 1)
        (self.url,) = re.findall(r"DFS_WEB_URL=(\S+)", printed)
        self._variables = os.environ | {"DFS_CONFIG": f"{local.root}/client.toml"}
        self._http = urllib3.PoolManager(retries=False, timeout=60)
        self.ann, self.bob = (Person(self, name, "--groups", "sales") for name in ("ann", "bob"))
        self.dfs("user", "folder", TEAM, "--group", "sales")

    def device_token(self, person: Person) -> str:
        secret = f"dfs_{secrets.token_hex(32)}"
        form = urlencode({"digest": digest_of(secret), "name": "laptop"})
        self.ask("POST", "/account/devices", body=form, headers=person.browser)
        return secret


class Folder:
    """A new folder in the cluster, as its owner uses it in the browser."""

    def __init__(self, owner: Person, name: str = "", within: Folder | None = None) -> None:
        above = within.id if within else owner.rest("GET", "/me")["home_folder_id"]
        made = owner.rest(
            "POST", f"/files/{above}/children", file_name=name or secrets.token_hex(4)
        )
        self.owner, self.id, self.path = owner, made["file_id"], made["path"]

    def write(self, name: str, data: bytes) -> None:
        self.owner.rest("PUT", quote(f"/content{self.path}/{name}"), data)

    def read(self, name: str) -> bytes:
        return self.owner.try_rest("GET", quote(f"/content{self.path}/{name}")).data

    def remove(self, name: str) -> None:
        self.owner.rest("DELETE", quote(f"/content{self.path}/{name}"))

    def rename(self, name: str) -> None:
        self.path = self.owner.rest("PATCH", f"/files/{self.id}", file_name=name)["path"]

    def names(self, inner: str = "") -> list[str]:
        id = self.owner.rest("GET", f"/files?path={quote(f'{self.path}/{inner}')}")["file_id"]
        return [
            one["file_name"] for one in self.owner.rest("GET", f"/files/{id}/children")["files"]
        ]

    def share(self, permission: str = "edit") -> str:
        route = f"/files/{self.id}/share"
        (made,) = self.owner.rest("POST", route, users=["bob"], permission=permission)["shares"]
        self.share_id = made["share_id"]
        return self.share_id

    def end_share(self) -> None:
        self.owner.rest("DELETE", f"/shares/{self.share_id}")


@pytest.fixture(scope="module")
def office(tmp_path_factory):
    if os.getuid() != 0:
        pytest.skip("only root makes accounts")
    local = Local(tmp_path_factory.mktemp("office"))
    try:
        yield SmallOffice(local)
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.fixture
def home(office) -> Folder:
    return Folder(office.bob)


@pytest.fixture
def laptop(office, home, tmp_path) -> QuickLaptop:
    return QuickLaptop(tmp_path, (office.url, office.device_token(office.bob))).begin(
        "pc", home.path
    )


@pytest.fixture
def plans(office):
    """Ann's folder with one file, which Bob may edit."""
    folder = Folder(office.ann, "plans", Folder(office.ann))
    folder.write("a", b"Ann's")
    folder.share()
    yield folder
    for share in office.ann.rest("GET", "/shares")["given"]:
        office.ann.rest("DELETE", f"/shares/{share['share_id']}")
