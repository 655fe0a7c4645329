"""One real cluster with two shards, both gateways and a mount, and trees with boundaries in it.

Commands run in this process. The mount builds the trees, and shows what has become of them.
"""

import itertools
import json
import os
import re
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import boto3
import urllib3
from botocore.exceptions import ClientError
from click.testing import CliRunner

from dfs.admin import volumes
from dfs.cli import main
from dfs.cli.target import CommandSession, Target
from dfs.gateway.s3.store.buckets import Buckets
from dfs.remote.crypt import marks
from tests.local.driver import Local

HOME, PASSWORD = "/ann", "a long enough password"
PATIENCE_S = 100
OWN_PAGE = {"Sec-Fetch-Site": "same-origin"}
PLAIN, JUNCTION, VOLUME, ENCRYPTED, BUCKET = "plain", "junction", "volume", "encrypted", "bucket"
BOUNDARIES = JUNCTION, VOLUME, ENCRYPTED, BUCKET
KINDS = PLAIN, *BOUNDARIES
UNIT_BYTES = 512  # quotas count in these
SHARDS = {JUNCTION: 1, VOLUME: 0}


@dataclass(frozen=True)
class Answer:
    """`code` is an exit code or a status. `data` is the output or the body, `text` all of it."""

    code: int
    has_failed: bool
    data: bytes
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.data)

    def good(self) -> Answer:
        assert not self.has_failed, self.text
        return self


class Site:
    """Ann is an administrator, and all trees lie in her home. Bob is her colleague."""

    def __init__(self, local: Local, scratch: Path) -> None:
        servers = "--masters", 1, "--chunkservers", 1, "--shards", 2
        printed = local.ok("up", *servers, "--web", "--s3", "--mount", local.mount)
        self.exported = dict(re.findall(r"(\w+)='?([^'\s]+)", printed))
        self.url, self.config = self.exported["DFS_WEB_URL"], local.root / "client.toml"
        self.mount, self.scratch, self.numbers = local.mount, scratch, itertools.count()
        self._http = urllib3.PoolManager(retries=False, timeout=PATIENCE_S)
        self.uid, self.browser = self._person("ann", "--home", HOME, "--role", "admin")
        self.bobs_uid, self.bobs_browser = self._person("bob", "--groups", "team")
        self.token = self.http("POST", "tokens", {"name": "probes"}).good().json["token"]

    def _person(self, name: str, *options: str) -> tuple[int, dict[str, str]]:
        """Return the uid of a new account, and the headers of its browser."""
        words = "user", "create", name, "--password-stdin", "--json", *options
        uid = self.dfs(*words, stdin=PASSWORD).good().json["uid"]
        form = urlencode({"name": name, "password": PASSWORD})
        login = self._http.request("POST", f"{self.url}/login", body=form, headers=OWN_PAGE)
        return uid, OWN_PAGE | {"Cookie": login.headers["Set-Cookie"].partition(";")[0]}

    def dfs(self, *words: object, stdin: str = "", **variables: str | None) -> Answer:
        """Run a command, by default as the operator."""
        usual = {"DFS_CONFIG": str(self.config), "XDG_CONFIG_HOME": str(self.scratch / "config")}
        usual |= dict.fromkeys(("DFS_WEB_URL", "DFS_WEB_TOKEN", "DBUS_SESSION_BUS_ADDRESS"))
        with CliRunner().isolation(input=stdin, env=usual | variables) as (out, err, _):
            code = main.run([*map(str, words)])
            sys.stdout.flush()
            sys.stderr.flush()
            data, text = out.getvalue(), out.getvalue() + err.getvalue()
        return Answer(code, code != 0, data, text.decode(errors="replace"))

    def http(self, method: str, target: str, body: Any = None, **headers: str) -> Answer:
        """Ask as Ann. A target without a leading slash is below /api/v1, and a dict is JSON."""
        target = target if target.startswith("/") else f"/api/v1/{target}"
        is_dav = target.startswith("/dav")
        login = {"Authorization": f"Bearer {self.token}"} if is_dav else self.browser
        data = json.dumps(body) if isinstance(body, dict) else body
        got = self._http.request(method, self.url + target, body=data, headers=login | headers)
        return Answer(got.status, got.status >= 400, got.data, got.data.decode(errors="replace"))

    @cached_property
    def _s3(self) -> Any:
        return boto3.client(
            "s3",
            endpoint_url=self.exported["AWS_ENDPOINT_URL"],
            aws_access_key_id=self.exported["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.exported["AWS_SECRET_ACCESS_KEY"],
            region_name="us-east-1",
        )

    def s3(self, operation: str, **parameters: Any) -> Answer:
        """Ask as root."""
        try:
            got = getattr(self._s3, operation)(**parameters)
        except ClientError as error:
            return Answer(
                error.response["ResponseMetadata"]["HTTPStatusCode"], True, b"", f"{error}"
            )
        text = json.dumps(got, default=str)
        return Answer(got["ResponseMetadata"]["HTTPStatusCode"], False, text.encode(), text)

    def on_mount(self, path: str) -> Path:
        return self.mount / path.lstrip("/")


@dataclass(frozen=True)
class Part:
    """A directory behind one kind of boundary, with one file. A sum of sizes tells its files."""

    tree: Tree
    kind: str

    @property
    def name(self) -> str:
        return f"{self.kind}-folder"

    @property
    def file_name(self) -> str:
        """It has the form of an encrypted name."""
        return f"{self.kind}-file".ljust(21, "-") + "A"

    @property
    def size_bytes(self) -> int:
        return UNIT_BYTES << KINDS.index(self.kind)

    @property
    def data(self) -> bytes:
        return self.file_name.encode().ljust(self.size_bytes, b".")

    @property
    def key(self) -> str:
        """The file's path from the top."""
        return f"below/{self.name}/{self.file_name}"

    @property
    def folder(self) -> str:
        return f"{self.tree.top}/below/{self.name}"

    @property
    def path(self) -> str:
        return f"{self.tree.top}/{self.key}"

    @property
    def file(self) -> Path:
        return self.tree.site.on_mount(self.path)

    @property
    def bucket(self) -> str:
        return f"{self.name}-{self.tree.number}"

    def is_in(self, top: Path) -> bool:
        """Whether a copy of the tree has the file."""
        return (top / self.key).is_file() and (top / self.key).read_bytes() == self.data


class Tree:
    """Ann's directory `top`. Two levels down it has a plain directory, and the given boundaries.

    `beside` is an empty directory, and `local` one of this machine. A probe makes the call under
    test with `dfs`, `http` or `s3`, which keep the `answer`. For all else it uses the site's.
    """

    def __init__(self, site: Site, kinds: Iterable[str]) -> None:
        self.site, self.number = site, next(site.numbers)
        self.name = f"tree-{self.number}"
        self.top, self.beside = f"{HOME}/{self.name}", f"{HOME}/beside-{self.number}"
        self.local = site.scratch / f"local-{self.number}"
        self.parts = [Part(self, kind) for kind in (PLAIN, *kinds)]
        self.answer: Answer | None = None
        self.variables: dict[str, str | None] = {}
        self.local.mkdir()
        for path in (self.top, f"{self.top}/below", self.beside):
            self._make(path)
        for part in self.parts:
            if part.kind not in SHARDS:
                self._make(part.folder)
        Target(str(site.config), PATIENCE_S).run(self._make_boundaries)
        for part in self.parts:
            if part.kind == ENCRYPTED:
                os.setxattr(part.file.parent, marks.MARK, marks.MARK_VALUE)
            part.file.write_bytes(part.data)
            os.chown(part.file, site.uid, site.uid)
        self.commit()
        self.id = str(site.on_mount(self.top).stat().st_ino)
        self.id_beside = str(site.on_mount(self.beside).stat().st_ino)

    def _make(self, path: str) -> None:
        self.site.on_mount(path).mkdir(0o755)
        os.chown(self.site.on_mount(path), self.site.uid, self.site.uid)

    async def _make_boundaries(self, session: CommandSession) -> None:
        uid = self.site.uid
        for part in self.parts:
            path = part.folder.encode()
            if part.kind in SHARDS:
                await volumes.create(session, path, shard=SHARDS[part.kind], owner=(uid, uid))
            elif part.kind == BUCKET:
                folder = await session.tree.find(path)
                await Buckets(session.env, session.client).adopt(part.bucket, folder.inode, uid)

    def commit(self) -> None:
        """Have the masters know what was done on the mount."""
        self.site.dfs("sync", self.site.mount).good()

    def use_gateway(self) -> None:
        """Let the call under test run as on Ann's laptop."""
        login = {"DFS_WEB_URL": self.site.url, "DFS_WEB_TOKEN": self.site.token}
        self.variables = {"DFS_CONFIG": None, **login}

    def dfs(self, *words: object) -> Answer:
        self.answer = self.site.dfs(*words, **self.variables)
        return self.answer

    def http(self, method: str, target: str, body: Any = None, **headers: str) -> Answer:
        self.answer = self.site.http(method, target, body, **headers)
        return self.answer

    def s3(self, operation: str, **parameters: Any) -> Answer:
        self.answer = self.site.s3(operation, **parameters)
        return self.answer
