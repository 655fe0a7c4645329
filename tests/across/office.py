"""A real cluster with both gateways, and people who reach it in every way.

It uses only commands and public routes, so it also runs against an earlier release.
"""

import csv
import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from functools import cached_property
from posixpath import dirname
from urllib.parse import quote, urlencode

import boto3
import urllib3

import dfs
from dfs.fsspec import DfsFileSystem
from dfs.rules.namespace.shard_inodes import shard_of
from tests.drive.laptops import Laptop, QuickLaptop
from tests.waiting import until

PASSWORD = "a long enough password"
TEAM, BUCKET, ENCRYPTED = "/teams/sales", "sales", "secret"
OTHER_TEAM = "/teams/legal"
SHARDS = 3  # of an office with volumes
OWN_PAGE = {"Sec-Fetch-Site": "same-origin"}


class Office:
    """Ann and Bob are a team, and Cy is not in it.

    `volumes` has the shards of the team's folders that are volumes. With these there are three
    shards, and the homes are spread over them. Ann's is not in shard 0.
    """

    def __init__(self, local, scratch, volumes=None, masters=1, chunkservers=1):
        self.volumes, self.root = volumes or {}, local.root
        shards = ("--shards", SHARDS) if volumes else ()
        local.ok("up", "--masters", masters, "--chunkservers", chunkservers, *shards)
        # The mount, the gateways and the commands share a disk cache, and keep no data in memory.
        with (local.root / "client.toml").open("a") as config:
            config.write(f'cache_dir = "{scratch}/disk-cache"\n')
            config.write("limits = {local_replicas = 0, cache_bytes = 0}\n")
        printed = local.ok("up", "--web", "--s3", "--mount", local.mount)
        exported = dict(re.findall(r"(\w+)='?([^'\s]+)", printed))
        self.url, self.s3_url = exported["DFS_WEB_URL"], exported["AWS_ENDPOINT_URL"]
        self.mount, self.scratch = local.mount, scratch
        self._variables = os.environ | {"DFS_CONFIG": f"{local.root}/client.toml"}
        self._http = urllib3.PoolManager(retries=False, timeout=60)
        if volumes:
            for above in ("/home", dirname(TEAM)):
                self.on_mount(above).mkdir(0o755, exist_ok=True)
            self.dfs("volume", "create", "/home/unused", "--shard", 0)
            self.dfs("volume", "spread", "/home")
        if TEAM in self.volumes:
            self.dfs("volume", "create", TEAM, "--shard", self.volumes[TEAM])
            self.on_mount(TEAM).chmod(0o700)
        self.ann = Person(self, "ann", "--groups", "sales", "--role", "admin")
        self.bob = Person(self, "bob", "--groups", "sales")
        self.cy = Person(self, "cy")
        self.members = self.ann, self.bob
        self.people = *self.members, self.cy
        self.dfs("user", "folder", TEAM, "--group", "sales")
        self.team_gid = self.on_mount(TEAM).stat().st_gid
        self.dfs("s3", "bucket", "add", TEAM)
        self.dfs("class", "key", "vault")
        self.dfs("class", "create", ENCRYPTED, "--key", "vault")
        self.dfs("audit", "on", "--reads")
        self._records_seen = self._lawyers = 0

    def dfs(self, *words, text="", code=0, or_code=None, module="dfs.cli.main", **variables):
        command = [sys.executable, "-m", module, *map(str, words)]
        done = subprocess.run(
            command, input=text, env=self._variables | variables, text=True, capture_output=True
        )
        others = or_code if isinstance(or_code, tuple) else (or_code,)
        assert done.returncode in (code, *others), (words, done.stderr)
        return done.stdout

    @cached_property
    def lawyer(self):
        """She and Ann are a second team, whose folder has a quota. `del` hires a successor."""
        self._lawyers += 1
        lawyer = Person(self, f"dee{self._lawyers}", "--groups", "legal")
        if self._lawyers == 1:
            self.dfs("user", "set", "ann", "--groups", "sales,legal")
            self.dfs("user", "folder", OTHER_TEAM, "--group", "legal")
            self.dfs("quota", "set", OTHER_TEAM, "--bytes", "1G")
        return lawyer

    def until_editors_are_closed(self, shard):
        """A text stays open for a while after its last page has gone."""
        config = self.root / (f"shard-{shard}" if shard else "") / "client.toml"
        with dfs.connect(config) as files, suppress(FileNotFoundError):
            until(lambda: not any(names for *_, names in files.walk("/.dfs-s3/edits")), 400)

    def on_mount(self, path):
        return self.mount / path.lstrip("/")

    def readable_by(self, person, path):
        """Return the checksums of all that a person without groups can read there on the mount."""
        command = ["find", self.on_mount(path), "-type", "f", "-exec", "md5sum", "{}", "+"]
        who = {"user": person.uid, "group": person.uid, "extra_groups": []}
        printed = subprocess.run(command, capture_output=True, cwd="/", **who).stdout
        return {line[:32] for line in printed.splitlines()}

    def make_folder(self, path):
        """Make one of Ann's, or of the team."""
        if path not in self.volumes:
            return self.ann.shell('mkdir "$1"', path)
        owner = f"{self.ann.uid}:{self.team_gid}"
        self.dfs("volume", "create", path, "--shard", self.volumes[path], "--owner", owner)
        return self.dfs("user", "folder", path, "--group", "sales")

    def shard_of(self, path):
        return shard_of(self.on_mount(path).stat().st_ino)

    def ask(self, method, target, **how):
        return self._http.request(method, self.url + target.removeprefix(self.url), **how)

    def new_records(self):
        """Return what the audit trail has gained since the last call."""
        export = self.ask("GET", "/admin/audit.csv", headers=self.ann.browser)
        records = list(csv.DictReader(export.data.decode("utf-8-sig").splitlines()))
        new, self._records_seen = records[self._records_seen :], len(records)
        return new


class Person:
    def __init__(self, office, name, *options):
        self._office, self.name = office, name
        office.dfs("user", "create", name, "--password-stdin", *options, text=PASSWORD)
        form = urlencode({"name": name, "password": PASSWORD})
        login = office.ask("POST", "/login", body=form, headers=OWN_PAGE)
        self.browser = OWN_PAGE | {"Cookie": login.headers["Set-Cookie"].partition(";")[0]}
        self.uid = self.rest("GET", "/me")["uid"]
        self.token = self.rest("POST", "/tokens", name="programs")["token"]

    def __repr__(self):
        return self.name

    def dfs(self, *words, **how):
        """Run a command as on a laptop, which knows only the web gateway."""
        own = self._office.scratch / f"settings-of-{self.name}"
        login = {"DFS_WEB_URL": self._office.url, "DFS_WEB_TOKEN": self.token}
        return self._office.dfs(*words, DFS_CONFIG="", XDG_CONFIG_HOME=str(own), **login, **how)

    def try_rest(self, method, route, data=None, **fields):
        body = json.dumps(fields) if fields else data
        return self._office.ask(method, f"/api/v1{route}", body=body, headers=self.browser)

    def rest(self, method, route, data=None, **fields):
        answer = self.try_rest(method, route, data, **fields)
        assert answer.status < 300, (self, method, route, answer.data)
        return answer.json() if answer.data else None

    def try_dav(self, method, address, data=None, to=None, **headers):
        headers["Authorization"] = f"Bearer {self.token}"
        if to is not None:
            headers["Destination"] = f"/dav/{quote(to)}"
        return self._office.ask(method, f"/dav/{quote(address)}", body=data, headers=headers)

    def dav(self, method, address, data=None, to=None, **headers):
        answer = self.try_dav(method, address, data, to, **headers)
        assert answer.status < 300, (self, method, address, answer.data)
        return answer

    def shell(self, script, *paths, data=b""):
        """Run a script on the mount. It gets the paths as $1, $2."""
        subprocess.run(
            ["sh", "-ec", script, "sh", *(path.lstrip("/") for path in paths)],
            input=data,
            cwd=self._office.mount,
            user=self.uid,
            group=self.uid,
            extra_groups=[self._office.team_gid],
            check=True,
        )

    @cached_property
    def s3(self):
        access_key = self.name.upper() * 6
        key = "--access-key", access_key, "--secret-key", PASSWORD.replace(" ", "")
        self._office.dfs("s3", "key", "create", "--uid", self.uid, *key)
        return boto3.client(
            "s3",
            endpoint_url=self._office.s3_url,
            aws_access_key_id=access_key,
            aws_secret_access_key=key[-1],
            region_name="us-east-1",
        )

    @cached_property
    def fsspec(self):
        return DfsFileSystem(endpoint_url=self._office.url, token=self.token)

    @cached_property
    def home_laptop(self):
        home = self._office.scratch / f"home-laptop-of-{self.name}"
        return QuickLaptop(home, (self._office.url, self.token)).begin(self.name)

    @cached_property
    def laptop(self):
        home = self._office.scratch / f"laptop-of-{self.name}"
        return Laptop(home, (self._office.url, self.token)).begin(self.name, TEAM)
