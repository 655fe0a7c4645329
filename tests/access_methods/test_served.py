"""Each door on loopback, beside a mounted cluster: in, read-only, and out when it is ended."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.access_methods.configurations import KEYS, POLICY, USER, samba, shown, sshd
from tests.local.driver import Local

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(os.getuid() != 0, reason="servers for several users are root's"),
    pytest.mark.skipif(
        not all(map(shutil.which, ("sftp", "smbclient", "openssl"))),
        reason="needs openssh-server, openssh-client, samba and smbclient",
    ),
]
PASSWORD = "only for this test"


def run(*command: object, ok: bool = True, text: str = "") -> str:
    """What it printed, both streams."""
    words = [str(word) for word in command]
    done = subprocess.run(
        words, capture_output=True, text=True, input=text, timeout=60, check=False
    )
    assert (done.returncode == 0) == ok, done.stdout + done.stderr
    return done.stdout + done.stderr


def free_port() -> int:
    with socket.socket() as tried:
        tried.bind(("127.0.0.1", 0))
        port: int = tried.getsockname()[1]
        return port


@contextlib.contextmanager
def server(words: str, *command: object) -> Iterator[subprocess.Popen[str]]:
    """A server that has said these words; it and all its children are ended."""
    process = subprocess.Popen(
        [str(word) for word in command],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    assert process.stdout is not None
    try:
        seen = []
        for line in process.stdout:
            seen.append(line)
            if words in line:
                break
        else:
            pytest.fail("".join(seen))
        threading.Thread(target=process.stdout.read, daemon=True).start()
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)
        process.wait()


@pytest.fixture(scope="module")
def place() -> Iterator[Path]:
    """Root's alone, all the way up: sshd wants that."""
    run_name = Path(tempfile.gettempdir()).name  # by which tests/supervisor.py finds the mounts
    path = Path(tempfile.mkdtemp(prefix=f"{run_name}-served-", dir="/run"))
    path.chmod(0o755)
    yield path
    shutil.rmtree(path)


@pytest.fixture(scope="module")
def local(place: Path) -> Iterator[Local]:
    made = Local(place)
    try:
        made.ok("up", "--masters", 1, "--mount", made.mount)
        (made.mount / "projects").mkdir()
        shutil.chown(made.mount / "projects", USER, USER)
        (made.mount / "secret").write_text("not for everybody")
        yield made
    finally:
        made("down", "--force", "--purge", "--yes")


@pytest.fixture
def projects(local: Local) -> Iterator[Path]:
    """What people get, with a file in it."""
    path = local.mount / "projects"
    (path / "there").write_text("seen by all")
    yield path
    for file in path.iterdir():
        file.unlink()


# -- SFTP


@contextlib.contextmanager
def sftp_door(place: Path, projects: Path, options: str, settings: str) -> Iterator[list[object]]:
    """The command that connects a client."""
    bound = place / "doors" / USER / "projects"
    bound.mkdir(parents=True, exist_ok=True)
    for name in ("host", "laptop"):
        (place / name).unlink(missing_ok=True)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", place / name)
    public = (place / "laptop.pub").read_text().split()
    line = shown(KEYS).splitlines()[1].split()
    (place / USER).write_text(f"{line[0]} {' '.join(public)}\n")
    settings = settings.replace("/srv/sftp/", f"{place}/doors/").replace(
        "/etc/ssh/sftp/", f"{place}/"
    )
    port = free_port()
    head = f"ListenAddress 127.0.0.1:{port}\nHostKey {place}/host\nPidFile none\n"
    head += "Subsystem sftp /usr/lib/openssh/sftp-server\n"  # as Debian's own configuration
    (place / "sshd_config").write_text(head + settings)
    os.makedirs("/run/sshd", mode=0o755, exist_ok=True)
    run("mount", "-o", options, projects, bound)
    try:
        with server("listening on", "/usr/sbin/sshd", "-D", "-e", "-f", place / "sshd_config"):
            known = ["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"]
            known += ["-F", "/dev/null", "-o", "BatchMode=yes", "-i", str(place / "laptop")]
            yield [*known, "-P", port, f"{USER}@127.0.0.1"]
    finally:
        run("umount", bound)


@pytest.mark.long(needs="sshd")
def test_sftp_shows_one_directory_until_it_is_ended(place: Path, projects: Path) -> None:
    (place / "mine").write_text("from a laptop")
    with sftp_door(place, projects, "bind", sshd()) as client:
        said = run("sftp", "-b", "-", *client, text=f"put {place}/mine\nls -1 /\nls -1\n")
        assert (projects / "mine").read_text() == "from a laptop"
        assert (projects / "mine").owner() == USER
        assert "secret" not in said
        assert "there" in said
        shell = [str(word).replace("-P", "-p") for word in client]
        assert "uid=" not in run("ssh", *shell, "id", ok=False)
        with subprocess.Popen(
            ["sftp", *map(str, client)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as held:
            assert held.stdin is not None
            assert held.stdout is not None
            held.stdin.write("pwd\n")
            held.stdin.flush()
            assert "/projects" in held.stdout.readline() + held.stdout.readline()
            (place / USER).write_text("")  # the key is gone
            pids = run("pgrep", "-u", USER, "-f", "^sshd").split()  # as `pkill -KILL -u` finds them
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):  # it has ended with its parent
                    os.kill(int(pid), signal.SIGKILL)
            assert "there" not in held.communicate("ls\n", timeout=60)[0]
        assert "Permission denied" in run("sftp", "-b", "-", *client, ok=False, text="ls\n")


@pytest.mark.long(needs="sshd")
@pytest.mark.parametrize("way", ["-R", "ro"])
def test_sftp_can_be_read_only(place: Path, projects: Path, way: str) -> None:
    settings = sshd().replace("internal-sftp ", "internal-sftp -R ") if way == "-R" else sshd()
    options = "bind,ro" if way == "ro" else "bind"
    with sftp_door(place, projects, options, settings) as client:
        run("sftp", "-b", "-", *client, text=f"get there {place}/got\n")
        assert (place / "got").read_text() == "seen by all"
        run("sftp", "-b", "-", *client, ok=False, text="rm there\n")
        assert (projects / "there").exists()


@pytest.mark.long(needs="sshd")
def test_an_expired_key_lets_nobody_in(place: Path, projects: Path) -> None:
    with sftp_door(place, projects, "bind", sshd()) as client:
        keys = place / USER
        keys.write_text(keys.read_text().replace('"20301231"', '"20200101"'))
        assert "Permission denied" in run("sftp", "-b", "-", *client, ok=False, text="ls\n")


# -- Samba


@pytest.fixture
def smb(place: Path, projects: Path) -> Iterator[tuple[Path, list[object]]]:
    """The configuration, and the command that connects a client to a share that is appended."""
    port, own = free_port(), place / "samba"
    own.mkdir(exist_ok=True)
    kinds = ["private dir", "lock directory", "state directory", "cache directory"]
    kinds += ["pid directory", "ncalrpc dir"]
    ours = "".join(f"    {kind} = {own}\n" for kind in kinds)
    ours += f"    smb ports = {port}\n    interfaces = lo\n    bind interfaces only = yes\n"
    config = own / "smb.conf"
    text = (
        samba().replace("[global]\n", f"[global]\n{ours}").replace("/dfs/projects", str(projects))
    )
    config.write_text(text)
    run("smbpasswd", "-c", config, "-s", "-a", USER, text=f"{PASSWORD}\n{PASSWORD}\n")
    options = ("--foreground", "--no-process-group", "--debug-stdout", "--debuglevel=3")
    with server("waiting for connections", "/usr/sbin/smbd", *options, "-s", config):
        yield config, ["smbclient", "-s", config, "-p", port, "-U", f"{USER}%{PASSWORD}"]


@contextlib.contextmanager
def connected(
    config: Path, client: list[object], share: str
) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """A client that stays, and what smbstatus says of it."""
    words = [*map(str, client), share]
    with subprocess.Popen(
        words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        rows: list[str] = []
        while not rows:
            assert process.poll() is None
            listed = run("smbstatus", "-s", config, "-p", "-u", USER)
            rows = [line for line in listed.splitlines() if f" {USER} " in line]
        yield process, rows[0]


@pytest.mark.long(needs="Samba")
def test_samba_serves_encrypted_until_it_is_ended(
    place: Path, projects: Path, smb: tuple[Path, list[object]]
) -> None:
    config, client = smb
    share, to_read = "//127.0.0.1/projects", "//127.0.0.1/projects-to-read"
    (place / "mine").write_text("from an office")
    run(*client, share, "-c", f"put {place}/mine mine")
    assert (projects / "mine").read_text() == "from an office"
    run(*client, to_read, "-c", f"get there {place}/got")
    assert (place / "got").read_text() == "seen by all"
    assert "NT_STATUS_ACCESS_DENIED" in run(*client, to_read, "-c", "rm there")
    assert (projects / "there").exists()
    run(*client, "--option=client max protocol=SMB2_10", share, "-c", "ls", ok=False)
    with connected(config, client, share) as (held, _):
        run("smbcontrol", "-s", config, "smbd", "close-share", "projects")
        assert "there" not in held.communicate("ls\n", timeout=60)[0]
    with connected(config, client, share) as (held, row):
        assert "AES" in row, "not encrypted"
        run("smbpasswd", "-c", config, "-d", USER)
        os.kill(int(row.split()[0]), signal.SIGTERM)
        assert "there" not in held.communicate("ls\n", timeout=60)[0]
    run(*client, share, "-c", "ls", ok=False)


# -- S3


@pytest.mark.long(
    covered_by=(
        "gateway/s3/test_tls.py",
        "gateway/s3/test_certificates.py",
        "gateway/s3/test_access.py",
    )
)
def test_s3_speaks_tls_alone_and_a_disabled_key_opens_nothing(
    place: Path, local: Local, projects: Path
) -> None:
    def dfs(*arguments: object) -> str:
        done = local.dfs(*arguments, "--config", local.root / "client.toml")
        assert done.returncode == 0, done.stderr
        return done.stdout

    subject = ("-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1")
    new = ("-x509", "-newkey", "rsa:2048", "-nodes", "-days", 2)
    run("openssl", "req", *new, *subject, "-keyout", place / "key", "-out", place / "chain")
    uid = projects.stat().st_uid
    key = json.loads(dfs("s3", "key", "create", "--uid", uid, "--name", "otto", "--json"))
    dfs("s3", "bucket", "add", "/projects")
    port = free_port()
    command = [sys.executable, "-m", "dfs.cli.main", "s3", "run", "--listen", f"127.0.0.1:{port}"]
    command += ["--tls-cert", str(place / "chain"), "--tls-key", str(place / "key")]
    with server("serving", *command, "--config", local.root / "client.toml"):
        client: Any = boto3.client(
            "s3",
            endpoint_url=f"https://127.0.0.1:{port}",
            verify=str(place / "chain"),
            aws_access_key_id=key["access_key"],
            aws_secret_access_key=key["secret_key"],
            region_name="us-east-1",
        )
        client.put_object(Bucket="projects", Key="mine", Body=b"from a program")
        assert (projects / "mine").read_bytes() == b"from a program"
        client.put_bucket_policy(Bucket="projects", Policy=POLICY)
        assert client.get_object(Bucket="projects", Key="there")["Body"].read() == b"seen by all"
        with pytest.raises(ClientError, match="AccessDenied"):
            client.put_object(Bucket="projects", Key="mine", Body=b"no")
        link = client.generate_presigned_url("get_object", {"Bucket": "projects", "Key": "there"})
        trusting = ssl.create_default_context(cafile=str(place / "chain"))
        with urllib.request.urlopen(link, context=trusting) as answer:
            assert answer.read() == b"seen by all"
        with pytest.raises((OSError, http.client.HTTPException)):
            urllib.request.urlopen(link.replace("https:", "http:"))
        dfs("s3", "key", "disable", key["access_key"])
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(link, context=trusting)
        with pytest.raises(ClientError, match=r"InvalidAccessKeyId|AccessDenied"):
            client.get_object(Bucket="projects", Key="there")
