"""Limited and temporary keys with real programs: the command, boto3, rclone and Vault."""

import io
import json
import os
import shutil
import subprocess
from collections.abc import Iterator

import boto3
import pytest
import urllib3
from boto3.s3.transfer import TransferConfig
from botocore.config import Config

from tests.gateway.s3.conftest import USERS, Client, Site, refused, start_gateway
from tests.kms.services import Vault, running_vault
from tests.support.s3_keys import policy_of, statement
from tests.waiting import until

pytestmark = pytest.mark.mount
ROLE = {"RoleArn": "arn:aws:iam:::role/dfs", "RoleSessionName": "job"}
PART_BYTES, TOKEN_LIFE_S = 5 << 20, 10
# A key lasts for an hour at least, unless the caller asks for less, which boto3 does not.
WITH_SHORT_KEYS = """
import runpy
from dfs.gateway.s3.api import sts
sts.DURATION_DEFAULT_S = 1
runpy.run_module("dfs.cli.main", run_name="__main__")
"""


@pytest.fixture(autouse=True)
def ready(site: Site, monkeypatch, tmp_path) -> None:
    """SDKs get no settings of this machine, and look for no keys elsewhere."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "RCLONE_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path / "no-settings"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_ENDPOINT_URL", site.endpoints[0])


def attempt(site: Site, *words: object) -> subprocess.CompletedProcess[str]:
    return site.local.dfs("s3", "key", *words, "--config", site.local.root / "client.toml")


def client_of(service: str, endpoint: str, key: tuple[str, ...], **options) -> Client:
    names = "aws_access_key_id", "aws_secret_access_key", "aws_session_token"
    how = {"endpoint_url": endpoint, "region_name": "us-east-1", "config": Config(**options)}
    return boto3.client(service, **dict(zip(names, key, strict=False)), **how)


def create(site: Site, *options: object) -> tuple[str, str]:
    made = json.loads(site.dfs("s3", "key", "create", "--uid", USERS["alice"], "--json", *options))
    return made["access_key"], made["secret_key"]


def assume(site: Site, parent: tuple[str, str], **parameters) -> tuple[str, str, str]:
    sts = client_of("sts", site.endpoints[0], parent)
    made = sts.assume_role(**ROLE, **parameters)["Credentials"]
    return made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]


def test_the_command_manages_limited_keys(site, bucket, tmp_path):
    policy, file = policy_of(statement("s3:List*")), tmp_path / "policy.json"
    file.write_text(policy, encoding="utf-16")
    key = create(site, "--bucket", bucket, "--read-only", "--expires", "2h", "--policy", file)
    listed = {one["access_key"]: one for one in json.loads(site.dfs("s3", "key", "list", "--json"))}
    assert listed[key[0]]["policy"] == json.loads(policy)
    assert f"bucket {bucket}, read-only, policy, until " in site.dfs("s3", "key", "list")
    s3, sts = (client_of(name, site.endpoints[1], assume(site, key)) for name in ("s3", "sts"))
    site.dfs("s3", "key", "disable", key[0])
    assert refused(sts.get_caller_identity) == (403, "InvalidClientTokenId")
    site.dfs("s3", "key", "enable", key[0])
    assert refused(sts.get_caller_identity) == (403, "InvalidClientTokenId")
    s3, sts = (client_of(name, site.endpoints[1], assume(site, key)) for name in ("s3", "sts"))
    s3.list_objects_v2(Bucket=bucket, ExpectedBucketOwner=sts.get_caller_identity()["Account"])
    assert refused(s3.get_bucket_acl, Bucket=bucket) == (403, "AccessDenied")
    for option, value, cause in (
        ("--access-key", key[0], "already"),
        ("--expires", "0", "between now and"),
        ("--expires", "2020-01-01", "between now and"),
        ("--expires", "", "such as 12h"),
        ("--bucket", "*", "a bucket's name"),
        ("--policy", os.devnull, "is empty"),
    ):
        assert cause in attempt(site, "create", option, value).stderr
    site.dfs("s3", "key", "delete", key[0])
    assert refused(s3.list_buckets) == (403, "InvalidAccessKeyId")


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_signed_urls_and_forms_keep_the_limits_of_a_temporary_key(site, bucket, version):
    key = assume(site, site.keys["alice"], Policy=policy_of(statement("s3:*", f"{bucket}/in/*")))
    s3 = client_of("s3", site.endpoints[1], key, signature_version=version)
    s3.put_object(Bucket=bucket, Key="in/k", Body=b"")
    for name, expected in (("in/k", [200, 204, 200]), ("out", [403, 403, 403])):
        place = {"Bucket": bucket, "Key": name}
        form = s3.generate_presigned_post(**place)
        answers = [
            urllib3.request("PUT", s3.generate_presigned_url("put_object", place), body=b"put"),
            urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"form")}),
            urllib3.request("GET", s3.generate_presigned_url("get_object", place)),
        ]
        assert [one.status for one in answers] == expected
    assert (site.mount / "s3" / bucket / "in/k").read_bytes() == b"form"


def test_rclone_syncs_with_a_temporary_key_for_one_bucket(site, bucket, tmp_path):
    if not shutil.which("rclone"):
        pytest.skip("rclone is not installed")
    access_key, secret, token = assume(site, create(site, "--bucket", bucket))
    options = ["--s3-provider=Other", f"--s3-endpoint={site.endpoints[1]}", "--s3-upload-cutoff=5M"]
    options += [f"--s3-access-key-id={access_key}", f"--s3-secret-access-key={secret}"]

    def rclone(*words: object) -> subprocess.CompletedProcess[str]:
        command = ["rclone", *words, *options, f"--s3-session-token={token}", "--retries=1"]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    (tmp_path / "small").write_text("small")
    (tmp_path / "large").write_bytes(os.urandom(PART_BYTES + 1))
    for words in (
        ("sync", tmp_path, f":s3:{bucket}/first"),
        ("move", f":s3:{bucket}/first", f":s3:{bucket}/second"),
        ("check", "--download", tmp_path, f":s3:{bucket}/second"),
    ):
        done = rclone(*words)
        assert done.returncode == 0, done.stderr
    assert "the limits of this key" in rclone("mkdir", ":s3:another").stderr


class VaultProvider:
    """Vault as an OpenID provider, with one client and one person."""

    PATH, REDIRECT = "identity/oidc/provider/default", "http://127.0.0.1/unused"

    def __init__(self, vault: Vault) -> None:
        self._vault, self.issuer = vault, f"{vault.address}/v1/{self.PATH}"
        vault.do("sys/auth/userpass", type="userpass")
        vault.do("auth/userpass/users/zoe", password="sesame")
        self._login = vault.do("auth/userpass/login/zoe", password="sesame")["auth"]["client_token"]
        terms = {"redirect_uris": [self.REDIRECT], "assignments": ["allow_all"]}
        vault.do("identity/oidc/client/dfs", id_token_ttl=TOKEN_LIFE_S, **terms)
        client = vault.call("GET", "identity/oidc/client/dfs")[1]["data"]
        self.client_id, self._secret = client["client_id"], client["client_secret"]

    def id_token(self) -> str:
        """Go through the authorization code flow."""
        client = {"client_id": self.client_id, "redirect_uri": self.REDIRECT}
        asked = client | {"response_type": "code", "scope": "openid", "state": "s"}
        code = self._vault.call("POST", f"{self.PATH}/authorize", asked, self._login)[1]["code"]
        grant = {"grant_type": "authorization_code", "code": code, "client_secret": self._secret}
        return self._vault.do(f"{self.PATH}/token", **client, **grant)["id_token"]


@pytest.fixture
def provider(site, tmp_path, monkeypatch, new_interpreters) -> Iterator[VaultProvider]:
    """`AWS_ENDPOINT_URL` is a gateway that trusts its certificate. Keys end with their tokens."""
    with running_vault(tmp_path / "vault") as vault:
        made = VaultProvider(vault)
        monkeypatch.setenv("SSL_CERT_FILE", str(vault.ca_file))
        options = "--issuer", made.issuer, "--client-id", made.client_id, "--create-accounts"
        site.dfs("user", "provider", "add", "vault", *options)
        site.dfs("s3", "key", "self-service", "--create-buckets")
        gateway, endpoint = start_gateway(site.local, program=("-c", WITH_SHORT_KEYS))
        monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)
        monkeypatch.setenv("AWS_ENDPOINT_URL_STS", endpoint)
        yield made
        gateway.terminate()
        gateway.wait()


@pytest.mark.long(
    covered_by=(
        "gateway/web/test_s3_keys.py::test_keys_for_id_tokens_follow_the_account",
        "test_limited_keys.py::test_a_temporary_key_expires_and_ends_with_its_parent",
    )
)
def test_boto3_renews_its_keys_during_an_upload_that_outlasts_them(
    site, provider, tmp_path, monkeypatch
):
    token_file, endpoint = tmp_path / "id-token", os.environ["AWS_ENDPOINT_URL"]
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(token_file))
    monkeypatch.setenv("AWS_ROLE_ARN", ROLE["RoleArn"])
    session, sent = boto3.Session(region_name="us-east-1"), []

    def note(request, **_) -> None:
        assert request.url.startswith(endpoint)
        sent.append(request)

    def last_key_has_expired() -> bool:
        """The expiry is checked before the body, so the last request can be sent without it."""
        last = [one for one in sent if "Authorization" in one.headers][-1]
        headers = {name: value for name, value in last.headers.items() if name != "Content-Length"}
        answer = urllib3.request(last.method, last.url, headers=headers)
        return b"<Code>ExpiredToken<" in answer.data

    def outlast_key(**_) -> None:
        """The token's file is renewed, as an agent would do. The rest is up to boto3."""
        until(last_key_has_expired)
        token_file.write_text(provider.id_token())

    session.events.register("before-send", note)
    s3 = session.client("s3", endpoint_url=endpoint)
    s3.meta.events.register("after-call.s3.UploadPart", outlast_key)
    token_file.write_text(provider.id_token())
    s3.create_bucket(Bucket="renewed")
    data = os.urandom(3 * PART_BYTES)
    in_parts = TransferConfig(multipart_chunksize=PART_BYTES, use_threads=False)
    s3.upload_fileobj(io.BytesIO(data), "renewed", "large", Config=in_parts)
    assert (site.mount / "s3/renewed/large").read_bytes() == data
    tokens = {one.headers["X-Amz-Security-Token"] for one in sent if "partNumber" in one.url}
    assert len(tokens) == 3
