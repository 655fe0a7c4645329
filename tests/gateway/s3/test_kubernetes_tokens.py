"""A real API server of Kubernetes issues a token, for which boto3 gets a key."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.support.endpoints import free_port
from tests.waiting import until

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(needs="Kubernetes"),
    pytest.mark.skipif(not shutil.which("kube-apiserver"), reason="Kubernetes is not installed"),
]
ISSUER = "https://kubernetes.default.svc.cluster.local"
PROGRAM = """
import boto3, sys
session = boto3.Session()
s3, keys = session.client("s3"), set()
for number in range(100):
    s3.put_object(Bucket=sys.argv[1], Key=str(number), Body=b"x")
    keys.add(session.get_credentials().get_frozen_credentials().access_key)
print(len(keys))
"""


@pytest.fixture
def kubectl(tmp_path):
    etcd, peer, port = f"http://127.0.0.1:{free_port()}", free_port(), free_port()
    subprocess.run(["openssl", "genrsa", "-out", "key"], cwd=tmp_path, check=True)
    (tmp_path / "tokens").write_text("admin-token,admin,1,system:masters\n")
    commands = (
        f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd}"
        f" --listen-peer-urls=http://127.0.0.1:{peer}",
        f"kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port}"
        " --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir=."
        f" --token-auth-file=tokens --authorization-mode=RBAC --service-account-issuer={ISSUER}"
        " --service-account-key-file=key --service-account-signing-key-file=key",
    )

    def run(*words):
        options = f"--server=https://127.0.0.1:{port}", "--insecure-skip-tls-verify"
        command = ["kubectl", *options, "--token=admin-token", f"--cache-dir={tmp_path}", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    with ExitStack() as stack:
        for command in commands:
            process = subprocess.Popen(command.split(), cwd=tmp_path, stderr=subprocess.DEVNULL)
            stack.callback(process.wait)
            stack.callback(process.kill)
        until(lambda: run("create", "serviceaccount", "backup"), 120)
        yield run


def test_boto3_uploads_a_hundred_objects_after_one_exchange(site, kubectl, alice, bucket, tmp_path):
    (tmp_path / "keys.json").write_text(kubectl("get", "--raw", "/openid/v1/jwks"))
    token = kubectl("create", "token", "backup", "--audience=dfs", "--duration=10m")
    (tmp_path / "token").write_text(token)
    provider = "--issuer", ISSUER, "--client-id", "dfs", "--keys", tmp_path / "keys.json"
    site.dfs("user", "provider", "add", "k8s", *provider)
    uid = json.loads(site.dfs("user", "create", "backup-job", "--json"))["uid"]
    subject = "system:serviceaccount:default:backup"
    site.dfs("user", "provider", "link", "k8s", "backup-job", subject)
    allowed = {"Effect": "Allow", "Principal": {"AWS": str(uid)}, "Action": "s3:PutObject"}
    policy = {"Statement": [allowed | {"Resource": f"arn:aws:s3:::{bucket}/*"}]}
    alice.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    environment = {
        "PATH": os.environ["PATH"],
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ENDPOINT_URL": site.endpoints[0],
        "AWS_ROLE_ARN": "arn:aws:iam:::role/dfs",
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"),
    }
    assert (
        subprocess.check_output([sys.executable, "-c", PROGRAM, bucket], env=environment) == b"1\n"
    )
    assert alice.list_objects_v2(Bucket=bucket)["KeyCount"] == 100
