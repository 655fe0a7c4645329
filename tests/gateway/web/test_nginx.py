"""The manual's configurations for nginx, as proxy and cache in front of real gateways."""

import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import boto3
import pytest

from tests.gateway.web.site import Answer
from tests.local.driver import Local
from tests.support.certificates import make_certificate
from tests.support.endpoints import free_port, listens

MANUAL = Path(__file__).parents[3] / "docs/operate"
NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:{sys.prefix}/nginx/usr/sbin")
PASSWORD = "a long enough password"
AROUND = """daemon off; master_process off; user root; pid nginx.pid; events {{}}
http {{
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi; access_log access.log;
    add_header X-Upstream $upstream_addr always;
    {example}
}}"""
DATA = bytes(range(256)) * 400
PUBLIC = "public.example.org"

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(not NGINX, reason="nginx is not installed"),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


def blocks_of(page):
    return re.findall(r"```nginx\n(.*?)```", (MANUAL / page).read_text(), re.DOTALL)


class Edge:
    """nginx, a web gateway, an S3 gateway, and Ann's login and key."""

    def __init__(self, directory):
        self.directory, self.local = directory, Local(directory)
        self.ports = {name: free_port() for name in ("nginx", "web", "s3")}
        self.origin = f"https://{self.address('nginx')}"
        self.config = f"--config={self.local.root}/client.toml"
        make_certificate(directory / "files.crt", directory / "files.key")
        self.trust = ssl.create_default_context(cafile=directory / "files.crt")
        self.trust.check_hostname = False
        self.login = {"Origin": self.origin}
        self.login |= {"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Host": "a.test"}

    def address(self, name):
        return f"127.0.0.1:{self.ports[name]}"

    def configure(self):
        proxy, zone, included, links, public = blocks_of("gateways.md")
        example = zone + proxy.replace("location / {", links + "location / {") + public
        for old, new in (
            ("listen 443", f"listen {self.address('nginx')}"),
            ("127.0.0.1:8080", self.address("web")),
            ("127.0.0.1:9000", self.address("s3")),
            *((folder, self.directory) for folder in ("/etc/ssl", "/etc/nginx", "/var/cache")),
        ):
            assert old in example
            example = example.replace(old, str(new))
        (self.directory / "nginx.conf").write_text(AROUND.format(example=example))
        (self.directory / "dfs-cache.conf").write_text(included)

    def command(self, *arguments):
        return [sys.executable, "-m", "dfs.cli.main", *map(str, arguments), self.config]

    def gateway(self, kind, *options):
        return self.command(kind, "run", "--listen", self.address(kind), *options)

    def attempt(self, *arguments):
        command = self.command(*arguments)
        return subprocess.run(command, input=PASSWORD, text=True, capture_output=True, check=False)

    def dfs(self, *arguments):
        done = self.attempt(*arguments, "--json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def ask(self, path, method="GET", body=None, **headers):
        connection = http.client.HTTPSConnection(self.address("nginx"), context=self.trust)
        with closing(connection):
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            return Answer(answer.status, dict(answer.headers), answer.read())

    def rest(self, method, path, body=None):
        answer = self.ask(f"/api/v1/{path}", method, body, **self.login)
        assert answer.status < 300, answer
        return answer.data and answer.json

    def link(self, name, data=DATA, **options):
        """The id of a link to a new file, and the path of its download."""
        file = self.rest("PUT", f"content/home/ann/{name}", data)
        body = json.dumps({"link": options})
        (made,) = self.rest("POST", f"files/{file['file_id']}/share", body)["shares"]
        assert made["url"].startswith(f"{self.origin}/s/")
        return made["share_id"], made["url"].removeprefix(self.origin) + "?download"

    def s3(self, endpoint=""):
        return boto3.client(
            "s3",
            endpoint_url=endpoint or f"http://{self.address('s3')}",
            aws_access_key_id=self.key["access_key"],
            aws_secret_access_key=self.key["secret_key"],
            region_name="us-east-1",
        )


def reached_dfs(answers):
    return sum("X-Upstream" in one.headers for one in answers)


@pytest.fixture(scope="module")
def edge(tmp_path_factory):
    edge = Edge(tmp_path_factory.mktemp("edge"))
    edge.configure()
    with ExitStack() as stack:
        stack.callback(edge.local, "down", "--force", "--purge", "--yes")
        edge.local.ok("up", "--masters", 1, "--chunkservers", 1)
        for command in (
            edge.gateway("web", "--proxy", "127.0.0.1"),
            edge.gateway("s3", "--trusted-proxy", "127.0.0.1"),
            [str(NGINX), "-p", str(edge.directory), "-c", "nginx.conf", "-e", "error.log"],
        ):
            process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
            stack.callback(process.wait)
            stack.callback(process.terminate)
        ann = edge.dfs("user", "create", "ann", "--password-stdin")
        edge.key = edge.dfs("s3", "key", "create", "--uid", ann["uid"])
        edge.local.until(lambda: all(map(listens, edge.ports.values())))
        answer = edge.ask("/login", "POST", f"name=ann&password={PASSWORD}", **edge.login)
        edge.login["Cookie"] = answer.headers["Set-Cookie"].partition(";")[0]
        edge.s3().create_bucket(Bucket="box")
        assert edge.dfs("s3", "bucket", "cache", "box", "10m") == {"cache_s": 600}
        yield edge


def test_the_example_passes_logins_large_files_and_addresses(edge) -> None:
    data = os.urandom(5 << 20)
    _, path = edge.link("a%20%25.jpg", data)
    download = edge.ask(path)
    assert download.data == data
    assert download.headers["Content-Disposition"].endswith("''a%20%25.jpg")
    assert edge.rest("GET", "sessions")["sessions"][0]["address"] == "127.0.0.1"
    assert path not in (edge.directory / "access.log").read_text()


def test_a_hundred_downloads_of_a_cached_file_do_not_reach_dfs(edge):
    edge.s3().put_object(Bucket="box", Key="popular", Body=DATA, ACL="public-read")
    _, link = edge.link("popular", cache_s=600)
    for path, headers in (link, {}), ("/box/popular", {"Host": PUBLIC}):
        answers = [edge.ask(path, **headers)]
        with ThreadPoolExecutor(10) as pool:
            downloads = [pool.submit(edge.ask, path, **headers) for _ in range(100)]
        answers += [one.result() for one in downloads]
        assert {one.data for one in answers} == {DATA}
        part = edge.ask(path, Range="bytes=7-", **headers)
        assert part.data == DATA[7:]
        assert reached_dfs([*answers, part]) == 1


def test_an_ended_link_stops_within_the_stated_time(edge):
    id, path = edge.link("ending", cache_s=3)
    assert "s-maxage" in edge.ask(path).headers["Cache-Control"]
    edge.rest("DELETE", f"shares/{id}")
    deadline_s = time.time() + 3

    def has_stopped():
        is_late, status = time.time() > deadline_s, edge.ask(path).status
        assert status == 404 or not is_late
        return status == 404

    edge.local.until(has_stopped)


def test_nothing_private_is_cached(edge):
    edge.s3().put_object(Bucket="box", Key="own", Body=DATA, CacheControl="public, max-age=600")
    signer, asked = edge.s3(f"https://{PUBLIC}"), {"Bucket": "box", "Key": "own"}
    for more in {}, {"ResponseCacheControl": "public, max-age=60"}:
        path = signer.generate_presigned_url("get_object", asked | more).partition(PUBLIC)[2]
        answers = [edge.ask(path, Host=PUBLIC) for _ in range(2)]
        assert {one.data for one in answers} == {DATA}
        assert reached_dfs(answers) == 2

    id, path = edge.link("plain")
    assert edge.ask(path).data == DATA
    edge.rest("PATCH", f"shares/{id}", '{"password": "a"}')
    cookie = edge.ask(path, "POST", "password=a", Origin=edge.origin).headers["Set-Cookie"]
    assert edge.ask(path, Cookie=cookie.partition(";")[0]).data == DATA
    assert edge.ask(path).status == 403


def test_a_limit_by_command_holds_behind_the_cache_and_allows_resuming(edge):
    id, path = edge.link("once", cache_s=600)
    assert edge.dfs("web", "share", "limit", id, "--max-downloads", 1)["cache_s"] == 0
    assert edge.ask(path, "HEAD").status == 200
    assert edge.ask(path).data == DATA
    assert edge.ask(path, Range="bytes=7-").data == DATA[7:]
    assert edge.ask(path).status == 410
    listed = {one["share_id"]: one for one in edge.dfs("web", "share", "list")}
    assert listed[id]["downloads"] == 1


def test_commands_set_list_and_remove_rate_limits(edge):
    key = edge.dfs("s3", "key", "create", "--uid", edge.key["uid"])["access_key"]
    edge.dfs("user", "limit", "ann", "--bytes-per-s", "1M")
    edge.dfs("s3", "key", "limit", key, "--requests-per-s", 5)
    assert edge.dfs("user", "limit") == [
        {"user": "ann", "access_key": None, "requests_per_s": 0, "bytes_per_s": 1 << 20},
        {"user": "ann", "access_key": key, "requests_per_s": 5, "bytes_per_s": 0},
    ]
    assert "at least 10" in edge.attempt("user", "limit", "ann", "--bytes-per-s", 5).stderr
    edge.dfs("user", "limit", "ann", "--bytes-per-s", 0)
    edge.dfs("s3", "key", "limit", key, "--requests-per-s", 0)
    assert edge.dfs("user", "limit") == []
