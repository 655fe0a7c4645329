"""The newest releases of the usual S3 programs do their everyday work.

Nothing is pinned, on purpose: a new release may send a header that the gateway refuses. Each test
installs its program, and gives it only the address of the gateway on loopback.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.mount, pytest.mark.long(needs="micromamba"), pytest.mark.timeout(900)]
SCRIPTS = Path(__file__).with_name("newest")
LARGE_BYTES = 17 << 20  # all of them send this in parts


def run(*words, **how) -> str:
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, check=False, **how)
    assert done.returncode == 0, (words, done.stdout[-2000:], done.stderr[-2000:])
    return done.stdout


def from_conda(name: str, directory: Path) -> Path:
    if not shutil.which("micromamba"):
        pytest.skip("micromamba is not installed")
    run("micromamba", "create", "-qy", "--prefix", directory / name, "-c", "conda-forge", name)
    return directory / name / "bin"


@pytest.fixture
def use(site, tmp_path):
    """Runs a program that knows nothing but the gateway and a key."""
    access_key, secret_key = site.keys["alice"]
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "AWS_ENDPOINT_URL": site.endpoints[0],
        "AWS_ACCESS_KEY_ID": access_key,
        "AWS_SECRET_ACCESS_KEY": secret_key,
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    return lambda *words: run(*words, env=variables, cwd=tmp_path)


@pytest.fixture
def tree(tmp_path):
    (tmp_path / "tree/a b").mkdir(parents=True)
    (tmp_path / "tree/a b/ä+small").write_text("small")
    (tmp_path / "tree/empty").touch()
    (tmp_path / "tree/large").write_bytes(os.urandom(LARGE_BYTES))
    return tmp_path / "tree"


def test_the_aws_command_line(use, tree, tmp_path):
    aws, top = from_conda("awscli", tmp_path) / "aws", "s3://newest-aws"
    print(use(aws, "--version"))
    use(aws, "s3", "mb", top)
    use(aws, "s3", "sync", tree, f"{top}/first")
    assert not use(aws, "s3", "sync", tree, f"{top}/first")
    use(aws, "s3", "sync", f"{top}/first", f"{top}/second")
    use(aws, "s3", "cp", "--recursive", f"{top}/second", f"{top}/third")
    use(aws, "s3", "mv", "--recursive", f"{top}/third", f"{top}/last")
    assert "third" not in use(aws, "s3", "ls", top)
    use(aws, "s3", "cp", "--recursive", f"{top}/last", "back")
    use("diff", "-r", tree, "back")
    use(aws, "s3", "rb", "--force", top)


def test_rclone(site, use, tree, tmp_path):
    rclone, (key, secret) = from_conda("rclone", tmp_path) / "rclone", site.keys["alice"]
    about = f"endpoint='{site.endpoints[0]}',access_key_id={key},secret_access_key='{secret}'"
    top = f":s3,provider=Other,upload_cutoff=8M,{about}:newest-rclone"
    print(use(rclone, "version"))
    use(rclone, "mkdir", top)
    use(rclone, "sync", tree, f"{top}/first")
    use(rclone, "copy", f"{top}/first", f"{top}/second")
    use(rclone, "move", f"{top}/second", f"{top}/last")
    use(rclone, "check", "--download", tree, f"{top}/last")
    use(rclone, "purge", top)


def test_boto3(use, tree, bucket, tmp_path):
    run(sys.executable, "-m", "venv", tmp_path / "venv")
    run(tmp_path / "venv/bin/pip", "install", "--quiet", "boto3")
    use(tmp_path / "venv/bin/python", SCRIPTS / "with_boto3.py", bucket, tree / "large")


def test_the_javascript_sdk(use, tree, bucket, tmp_path):
    packages = (f"@aws-sdk/{name}" for name in ("client-s3", "lib-storage", "s3-request-presigner"))
    run("npm", "install", "--no-audit", "--ignore-scripts", "--prefix", tmp_path, *packages)
    shutil.copy(SCRIPTS / "with_sdk.js", tmp_path / "with_sdk.mjs")
    use("node", "with_sdk.mjs", bucket, tree / "large")
