"""The commands that ask about access, and that import keys, on a real cluster."""

import json
import os
import shutil
import subprocess
import zipfile

import boto3
import pytest

from tests.gateway.s3.conftest import USERS, refused
from tests.support.real_bucket import running
from tests.support.s3_keys import policy_of, statement

pytestmark = [pytest.mark.mount, pytest.mark.skipif(os.getuid() != 0, reason="needs root")]
SECRET = "a-secret-of-minio"


def verdicts(site, *question):
    listed = json.loads(site.dfs("access", "check", *question, "--json"))
    return {one["way"]: (one["allowed"], one["reason"]) for one in listed}


def test_access_names_the_statement_and_lists_what_is_public(site, alice, bucket):
    alice.put_object(Bucket=bucket, Key="open/k")
    public = statement("s3:GetObject", f"{bucket}/open/*", Principal="*", Sid="Gallery")
    alice.put_bucket_policy(Bucket=bucket, Policy=policy_of(public))
    said = verdicts(site, "bob", "read", f"/s3/{bucket}/open/k")
    assert (said["mount"][0], said[f"S3 {bucket}"][0]) == (False, True)
    assert verdicts(site, "bob", "read", f"s3://{bucket}/open/k") == said
    assert "Gallery" in said[f"S3 {bucket}"][1]
    listed = json.loads(site.dfs("access", "public", "--json"))
    assert any(f"{bucket}/open/" in one["what"] for one in listed)


def import_keys(site, export):
    words = "s3", "key", "import", export, "--uid", USERS["alice"], "--json"
    done = site.local.dfs(*words, "--config", site.local.root / "client.toml")
    assert done.returncode in (0, 4), done.stderr
    return done.returncode, {one["access_key"]: one["kept"] for one in json.loads(done.stdout)}


def check_reader(site, name, bucket):
    reader = boto3.Session(name, SECRET, region_name="us-east-1").client(
        "s3", endpoint_url=site.endpoints[0]
    )
    assert reader.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    assert refused(reader.put_object, Bucket=bucket, Key="k") == (403, "AccessDenied")


def reading(bucket):
    return policy_of(statement(["s3:GetObject", "s3:ListBucket"], f"{bucket}/*"))


def test_an_import_keeps_a_user_and_names_one_without_rights(site, bucket, tmp_path):
    user = {"secretKey": SECRET, "status": "enabled"}
    parts = {name: {} for name in ("svcaccts", "groups", "group_mappings")} | {
        "policies": {"read": json.loads(reading(bucket))},
        "users": {"loki": user, "idle": user},
        "user_mappings": {"loki": {"policy": "read"}},
    }
    with zipfile.ZipFile(tmp_path / "iam.zip", "w") as archive:
        for name, value in parts.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(value))
    assert import_keys(site, tmp_path / "iam.zip") == (4, {"loki": True, "idle": False})
    check_reader(site, "loki", bucket)


@pytest.mark.long(needs="MinIO's client")
@pytest.mark.skipif(not shutil.which("mc"), reason="mc is not installed")
def test_a_real_export_is_imported(site, bucket, tmp_path):
    (tmp_path / "read.json").write_text(reading(bucket))
    with running(tmp_path / "minio") as server:
        old = server.settings
        host = old.endpoint.replace("//", f"//{old.access_key}:{old.secret_key}@")
        script = f"""
            mc admin user add old gitlab-runner {SECRET}
            mc admin policy create old read read.json
            mc admin group add old readers gitlab-runner
            mc admin policy attach old read --group readers
            mc admin user svcacct add old gitlab-runner --access-key job --secret-key {SECRET}
            mc admin cluster iam export old
        """
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "MC_HOST_old": host}
        subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=environment, check=True)
    for _ in range(2):
        kept = import_keys(site, tmp_path / "old-iam-info.zip")
        assert kept == (0, {"gitlab-runner": True, "job": True})
    for name in ("gitlab-runner", "job"):
        check_reader(site, name, bucket)
