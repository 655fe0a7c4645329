"""Real processes and Vault: it is rotated, sealed and restarted under boto3 and packed reads."""

import errno
import os
import re
import subprocess
import sys
import threading
from collections import Counter
from contextlib import contextmanager, suppress
from itertools import count

import msgspec
import pytest
import urllib3
from botocore.exceptions import BotoCoreError, ClientError

from dfs.gateway.s3.store.encryption import DATA_KEY
from dfs.gateway.s3.store.key_ids import DataKey
from dfs.net.kms.wrapped import parse_key_file
from tests.kms.rig import decompressed, spellings
from tests.kms.site import Site, running_site
from tests.support.endpoints import asked, free_port, listens
from tests.support.scenarios import content
from tests.waiting import until
from tests.whole.earlier import source_of

pytestmark = [pytest.mark.long(needs="Vault"), pytest.mark.mount, pytest.mark.timeout(900)]

BUCKET = {"Bucket": "invoices"}
ACME = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "acme"}
DATA = content(1, 3 << 20)
EARLIER = "3009a548"  # 0.10.0


@pytest.fixture
def site(tmp_path):
    with running_site(tmp_path) as made:
        yield made


def read(s3, key, **options):
    return s3.get_object(**BUCKET, Key=key, **options)["Body"].read()


def data_key_of(answer):
    return answer["ResponseMetadata"]["HTTPHeaders"].get(DATA_KEY)


def begin_upload(s3, key, data):
    """Upload one part. Returns the arguments that complete the upload."""
    upload = {**BUCKET, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **ACME)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=data)["ETag"]
    return upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}


def pack(site: Site, tmp_path):
    (tmp_path / "data").write_bytes(DATA)
    site.dfs("class", "create", "secret", "--key", "archive")
    site.dfs("mkdir", "/secret")
    site.dfs("class", "set", "secret", "/secret")
    site.dfs("put", tmp_path / "data", "/secret/f")
    site.dfs("class", "apply", "/secret")


class Load:
    """Writes and reads objects, and reads the packed file with a new client each time."""

    def __init__(self, site: Site, s3) -> None:
        self._site, self._s3, self._numbers = site, s3, count()
        self.acknowledged: list[int] = []
        self.outcomes: Counter[str] = Counter()
        self._stop = threading.Event()

    def _objects(self) -> str:
        number = next(self._numbers)
        try:
            self._s3.put_object(**BUCKET, Key=str(number), Body=content(number, 40_000), **ACME)
            self.acknowledged.append(number)
            older = self.acknowledged[number * 7 % len(self.acknowledged)]
            return "s3 ok" if read(self._s3, str(older)) == content(older, 40_000) else "wrong"
        except ClientError as error:
            return f"s3 {error.response['ResponseMetadata']['HTTPStatusCode']}"
        except BotoCoreError:
            return "s3 away"

    def _packs(self) -> str:
        config = self._site.local.root / "client.toml"
        command = [sys.executable, "-m", "dfs.cli.main", "--config", config, "cat", "/secret/f"]
        done = subprocess.run(command, capture_output=True, check=False)
        if done.returncode:
            return "pack no key" if b"cannot unwrap" in done.stderr else "pack away"
        return "pack ok" if done.stdout == DATA else "wrong"

    def _repeat(self, step) -> None:
        while not self._stop.wait(0.05):
            self.outcomes[step()] += 1

    @contextmanager
    def running(self):
        threads = [
            threading.Thread(target=self._repeat, args=(s,)) for s in (self._objects, self._packs)
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._stop.set()
            for thread in threads:
                thread.join()

    def until_more(self, *outcomes: str) -> None:
        before = self.outcomes.copy()
        until(lambda: all(self.outcomes[one] > before[one] for one in outcomes), 120)


def rotate(site: Site, version: int) -> None:
    site.dfs("kms", "rotate", "acme", *site.as_operator)
    site.vault.rotate("packs")
    site.dfs("class", "key", "archive", "--kms", "packs", *site.as_operator)
    until(lambda: {row["oldest_version"] for row in site.keys().values()} == {version})
    for name in ("packs", "acme"):
        site.vault.require_version(name, version)


def must_have_leaked_nothing(site: Site, tmp_path) -> None:
    site.dfs("meta", "dump", tmp_path / "dump")
    stored = (site.local.mount / ".dfs-s3/kms/data-keys").iterdir()
    wrapped = [msgspec.json.decode(one.read_bytes(), type=DataKey).wrapped for one in stored]
    wrapped.append(parse_key_file((site.local.root / "keys/archive.key").read_bytes()))
    secrets = [spelling for one in wrapped for spelling in spellings(site.vault.plain(one))]
    secrets += [token.encode() for token in site.tokens]
    files = {path: path.read_bytes() for path in site.local.root.rglob("*") if path.is_file()}
    assert any(b"is sealed" in data for path, data in files.items() if path.suffix == ".log")
    files |= {"dump": decompressed((tmp_path / "dump").read_bytes()), "": site.printed.encode()}
    assert wrapped[0].ciphertext.encode() in files["dump"]
    assert [path for path, data in files.items() if any(one in data for one in secrets)] == []


def test_nothing_is_lost_while_vault_is_rotated_sealed_and_restarted(site, tmp_path):
    site.local.ok("up", "--masters", 1, "--s3", "--mount", site.local.mount)
    site.configure()
    site.dfs("class", "key", "archive", "--kms", "packs", *site.as_operator)
    pack(site, tmp_path)
    s3 = site.s3()
    s3.create_bucket(**BUCKET)
    site.dfs("kms", "add", "acme", "--bucket", "invoices", *site.as_operator)
    upload, load = begin_upload(s3, "parts", DATA), Load(site, s3)
    with load.running():
        load.until_more("s3 ok", "pack ok")
        rotate(site, 2)
        site.vault.seal()
        load.until_more("s3 ok", "pack ok")
        site.vault.unseal()
        load.until_more("s3 ok", "pack ok")
        assert set(load.outcomes) == {"s3 ok", "pack ok"}

        site.vault.seal()
        key_file = (site.local.root / "keys/archive.key").read_bytes()
        for words in (("kms", "rotate", "acme"), ("class", "key", "archive", "--kms", "packs")):
            done = site.attempt(*words, *site.as_operator)
            assert (done.returncode, done.stdout) == (3, "")
            assert re.fullmatch(r"dfs: .* is sealed: unseal it\n", done.stderr)
        assert (site.local.root / "keys/archive.key").read_bytes() == key_file
        load.until_more("s3 503", "pack no key")
        until(lambda: site.findings() == {"KMS_FAILING", "CLASS_KEY_MISSING", "KMS_KEY_MISSING"})
        with pytest.raises(OSError, match=os.strerror(errno.EIO)):
            (site.local.mount / "secret/f").read_bytes()
        site.vault.unseal()
        load.until_more("s3 ok", "pack ok")

        site.vault.kill()
        site.restart_servers()
        load.until_more("s3 503", "pack no key")
        site.vault.start()
        site.vault.unseal()
        load.until_more("s3 ok", "pack ok")
        rotate(site, 3)
    print(dict(load.outcomes))
    assert "wrong" not in load.outcomes
    assert {one for one in load.outcomes if one.startswith("s3 ")} <= {"s3 ok", "s3 503", "s3 away"}

    site.restart_servers()
    s3.complete_multipart_upload(**upload)
    assert read(s3, "parts") == (site.local.mount / "secret/f").read_bytes() == DATA
    assert all(read(s3, str(n)) == content(n, 40_000) for n in load.acknowledged)
    until(lambda: site.findings() == set())
    site.dfs("kms", "status")
    until(lambda: site.attempt("fsck", "--deep").returncode == 0)
    must_have_leaked_nothing(site, tmp_path)


def test_signed_urls_forms_and_a_singly_encrypted_file(site):
    site.local.ok("up", "--masters", 1, "--s3", "--mount", site.local.mount)
    site.configure()
    s3, http = site.s3(), urllib3.PoolManager(retries=False)
    s3.create_bucket(**BUCKET)
    site.dfs("kms", "add", "acme", "--bucket", "invoices", *site.as_operator)
    headers = {"x-amz-server-side-encryption": "aws:kms"}
    headers["x-amz-server-side-encryption-aws-kms-key-id"] = "acme"
    url = s3.generate_presigned_url("put_object", {**BUCKET, "Key": "url", **ACME})
    assert http.request("PUT", url, body=DATA, headers=headers).status == 200
    conditions = [{name: value} for name, value in headers.items()]
    form = s3.generate_presigned_post("invoices", "form", headers, conditions)
    fields = form["fields"] | {"file": ("form", DATA)}
    assert http.request("POST", form["url"], fields=fields).status == 204
    for key in ("url", "form"):
        answer = http.request(
            "GET", s3.generate_presigned_url("get_object", {**BUCKET, "Key": key})
        )
        assert (answer.data == DATA, DATA_KEY in answer.headers) == (True, True)
        assert read(s3, key, Range="bytes=1000-1999") == DATA[1000:2000]
        assert DATA[:32] not in (site.local.mount / "s3/invoices" / key).read_bytes()
    with pytest.raises(ClientError, match=r"KMS\.NotFoundException"):
        s3.put_object(**BUCKET, Key="typo", **ACME | {"SSEKMSKeyId": "acne"})

    site.dfs("class", "key", "archive", "--kms", "packs", *site.as_operator)
    site.dfs("class", "create", "secret", "--key", "archive")
    file, temporary = site.local.mount / "single", site.local.mount / "tmp123"
    file.write_bytes(DATA)
    site.dfs("class", "set", "secret", "/single")
    site.dfs("class", "apply", "/single")
    site.vault.seal()
    until(lambda: "CLASS_KEY_MISSING" in site.findings())
    temporary.write_bytes(DATA[::-1])  # a save keeps the class, also without the key
    temporary.rename(file)
    assert site.dfs("class", "list", "/single").split()[0] == "secret"
    site.vault.unseal()
    until(lambda: site.findings() == set())
    site.dfs("class", "apply", "/single")
    assert "is packed" in site.dfs("info", "/single")
    assert file.read_bytes() == DATA[::-1]


@contextmanager
def gateway_of(site: Site):
    """Another gateway; yields its address and that of its metrics."""
    ports = free_port(), free_port()
    address, metrics = (f"127.0.0.1:{port}" for port in ports)
    command = [sys.executable, "-m", "dfs.cli.main", "s3", "run", "--listen", address]
    command += ["--metrics-listen", metrics, "--config", site.local.root / "client.toml"]
    process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    try:
        until(lambda: listens(ports[0]))
        yield address, metrics
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(30)
        process.kill()


def test_what_an_earlier_release_has_encrypted_stays_readable(site, tmp_path):
    site.local.source = source_of(EARLIER, tmp_path / "earlier")
    site.local.ok("up", "--masters", 1, "--s3")
    site.dfs("class", "key", "archive")
    pack(site, tmp_path)
    s3 = site.s3()
    s3.create_bucket(**BUCKET)
    kinds = {"named": ACME, "nameless": {"ServerSideEncryption": "aws:kms"}}
    kinds["ours"] = {"ServerSideEncryption": "AES256"}
    for key, how in kinds.items():
        s3.put_object(**BUCKET, Key=key, Body=DATA, **how)
    upload = begin_upload(s3, "parts", DATA)
    site.local.ok("down")

    def all_is_readable():
        site.dfs("get", "/secret/f", tmp_path / "back")
        return all(data == DATA for data in ((tmp_path / "back").read_bytes(), *map(get, kinds)))

    def get(key):
        return read(s3, key)

    site.local.source = None
    site.local.ok("up")
    assert all_is_readable()
    site.configure()
    add = "kms", "add", "acme", "--bucket", "invoices", *site.as_operator
    until(lambda: site.attempt(*add).returncode == 0)
    site.dfs("class", "key", "archive", "--kms", "packs", *site.as_operator)
    site.restart_servers()
    s3.complete_multipart_upload(**upload)
    assert (all_is_readable(), get("parts") == DATA) == (True, True)

    assert data_key_of(s3.head_object(**BUCKET, Key="named")) is None
    assert data_key_of(s3.copy_object(**BUCKET, Key="named", CopySource="invoices/named", **ACME))
    assert get("named") == DATA
    with gateway_of(site) as (_, metrics):
        until(lambda: 'dfs_kms_keys{state="current"} 1.0' in asked(metrics, "/metrics")[1])
