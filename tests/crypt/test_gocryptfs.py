"""Debian's gocryptfs and dfs read each other's trees, and no server learns anything of them."""

import base64
import hashlib
import http.client
import json
import os
import shutil
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import pytest

import dfs
from dfs.cli.crypt import mounting
from dfs.remote.crypt import keyring
from dfs.runtime.real.network import RealStream
from dfs.runtime.real.tls import CompiledTlsStream
from tests.across.office import TEAM
from tests.drive.laptops import files_below
from tests.library.conftest import get, put
from tests.simulation.taps import Taps

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(not shutil.which("gocryptfs"), reason="gocryptfs is not installed"),
]
SIZES = 0, 1, 4095, 4096, 4097, 20_000, (1 << 20) - 1, (1 << 20) + 4097
LETTERS = [one.encode() for one in "abZ09 -_äß€李😀\n"] + [b"\xff"]


def random_tree(top: Path, seed: int) -> dict[bytes, bytes]:
    random = Random(seed)
    lengths = [175, 1, 15, 16, *random.sample(range(17, 175), 12)]
    folders = [top]
    top.mkdir(exist_ok=True)
    for length in lengths:
        name = b"".join(random.choices(LETTERS, k=length))[:length]
        path = random.choice(folders) / os.fsdecode(name)
        if random.random() < 0.25:
            path.mkdir()
            folders.append(path)
            continue
        with path.open("wb") as file:
            file.seek(random.choice((0, 0, 0, 30_000)))
            file.write(random.randbytes(random.choice(SIZES)))
    return files_below(top)


@contextmanager
def gocryptfs(desk):
    """As its own users run it: with the passphrase, and the options of `gocryptfs.conf`."""
    (plain := desk.home / "gocryptfs").mkdir()
    command = ["gocryptfs", "-q", "-passfile", desk.passphrase, desk.stored(), plain]
    subprocess.run(command, check=True)
    try:
        yield plain
    finally:
        subprocess.run(["fusermount3", "-u", plain], check=True)


@contextmanager
def mounted(desk):
    desk.run("crypt", "mount", "hr", desk.home / "mnt", "--over", desk.clinic.mount)
    try:
        yield desk.home / "mnt"
    finally:
        subprocess.run(["fusermount3", "-uqz", desk.home / "mnt"], check=False)


@pytest.mark.seeds(0)
def test_gocryptfs_reads_what_dfs_wrote(ann, desk_of, seed):
    operator = desk_of(None).unlock(ann)
    trees = {way: random_tree(ann.home / way, 3 * seed + n) for n, way in enumerate(("web", "key"))}
    (ann.home / "key/link").symlink_to("a target")
    ann.run("put", "-r", ann.home / "web", "crypt://hr/")
    operator.run("put", "-r", ann.home / "key", "crypt://hr/")
    ann.ok("add", ann.folder, "crypt://hr", "--exclude", "web", "--exclude", "key")
    trees["drive"] = random_tree(ann.folder / "drive", 3 * seed + 2)
    ann.ok("run", "--once")
    with dfs.connect("crypt://hr") as fs:
        put(fs, "/library", data := Random(seed).randbytes(SIZES[-1]))
        fs.setxattr("/library", "user.note", b"value")
    with gocryptfs(ann) as plain:
        assert {way: files_below(plain / way) for way in trees} == trees
        assert os.readlink(plain / "key/link") == "a target"
        assert (plain / "library").read_bytes() == data
        assert os.getxattr(plain / "library", "user.note") == b"value"


@pytest.mark.seeds(0)
def test_dfs_reads_what_gocryptfs_wrote(desk_of, clinic, seed):
    ann, operator = desk_of(clinic.ann), desk_of(None)
    operator.path, operator.passphrase = f"{TEAM}/theirs-{seed}", ann.home / "pass"
    operator.passphrase.write_text("pässphrase\n")
    (top := clinic.on_mount(operator.path)).mkdir()
    options = "-q", "-deterministic-names", "-scryptn", "10", "-passfile", operator.passphrase
    subprocess.run(["gocryptfs", "-init", *options, top], check=True)
    (top / "gocryptfs.conf").chmod(0o644)
    ann.unlock(operator.unlock(operator))
    assert os.getxattr(top, "user.dfs.encrypted")
    with gocryptfs(operator) as plain:
        tree = random_tree(plain / "tree", seed)
        (plain / "link").symlink_to("a target")
        (plain / "f").write_bytes(b"f")
        os.setxattr(plain / "f", "user.note", b"value")
    for desk in (ann, operator):
        desk.run("get", "-r", "crypt://hr/tree", desk.home / "back")
        assert files_below(desk.home / "back") == tree
    ann.ok("add", ann.folder, "crypt://hr", "--exclude", "link")
    ann.ok("run", "--once")
    assert files_below(ann.folder / "tree") == tree
    with dfs.connect("crypt://hr") as fs:
        assert {path: get(fs, b"/tree/" + path) for path in tree} == tree
        assert (fs.readlink("/link"), fs.stat("/link").size_bytes) == ("a target", 8)
        assert fs.getxattr("/f", "user.note") == b"value"


def test_the_mount_with_trash_and_lock(ann, desk_of):
    ann.fails("is no dfs mount", "crypt", "mount", "hr", ann.home / "mnt", "--over", "/", code=2)
    with mounted(ann) as plain:
        (plain / "d").mkdir()
        (plain / "d/f").write_bytes(b"f")
        assert ann.get("d/f") == b"f"
        ann.wait_until_kept("d/f")
        shutil.rmtree(plain / "d")  # gocryptfs keeps it open, so it is restored while it is open
        desk_of(None).unlock(ann).run("trash", "restore", "crypt://hr/d")
        (plain / "d/g").write_bytes(b"g")
        assert files_below(plain) == {b"d/f": b"f", b"d/g": b"g"}
        with pytest.raises(OSError, match="too long"):
            (plain / ("n" * 176)).touch()
        assert json.loads(ann.run("crypt", "list", "--json"))[0]["mounted_at"] == [str(plain)]
        with (plain / "d/f").open():
            ann.fails("busy", "crypt", "lock", "hr")
        assert ann.get("d/g") == b"g"
        ann.run("crypt", "lock", "hr")
        assert not os.listdir(plain)


def test_the_team_may_change_what_the_mount_makes(ann):
    with mounted(ann) as plain:
        script = "umask 022; mkdir d; touch d/f; umask 077; touch d/private"
        subprocess.run(["sh", "-ec", script], cwd=plain, check=True)
    modes = [ann.stored(path).stat().st_mode & 0o777 for path in ("d", "d/f", "d/private")]
    assert modes == [0o770, 0o660, 0o600]


def test_a_long_name_is_reported_with_its_cause(ann):
    with gocryptfs(ann) as plain:
        (plain / ("n" * 176)).touch()
    for words in (("ls", "crypt://hr"), ("get", "-r", "crypt://hr", ann.home / "got")):
        printed = ann.run(*words, code=4)
        assert printed.count("shorten the name") == printed.count("\n")


def test_preserved_attributes_are_encrypted_and_links_stay(desk_of, clinic):
    operator = desk_of(None).create()
    (tree := clinic.on_mount(f"{operator.path}-plain")).mkdir()
    (tree / "a").write_bytes(b"a")
    os.link(tree / "a", tree / "b")
    os.setxattr(tree / "a", "user.note", b"value")
    operator.run("put", "-rp", tree, "crypt://hr/tree")
    assert [name[:15] for name in os.listxattr(operator.stored("tree/b"))] == ["user.gocryptfs."]
    with gocryptfs(operator) as plain:
        assert os.getxattr(plain / "tree/b", "user.note") == b"value"
    operator.run("get", "-rp", "crypt://hr", back := tree / "back")
    assert "user.dfs.encrypted" not in os.listxattr(back)
    assert os.getxattr(back / "tree/b", "user.note") == b"value"
    assert (back / "tree/a").samefile(back / "tree/b")


def test_a_lock_leaves_the_mount_of_another_keyring_with_the_same_name(ann, desk_of):
    other = desk_of(None).create()
    with mounted(ann) as plain:
        assert json.loads(other.run("crypt", "list", "--json"))[0]["mounted_at"] == []
        other.run("crypt", "lock", "hr")
        assert os.path.ismount(plain)


@pytest.mark.parametrize("is_mutant", [False, pytest.param(True, marks=pytest.mark.long)])
def test_the_mount_ignores_edited_flags(ann, monkeypatch, is_mutant):
    """E2"""
    config = ann.stored() / "gocryptfs.conf"
    flags = {"FeatureFlags": ["HKDF", "GCMIV128", "PlaintextNames"]}
    config.write_text(json.dumps(json.loads(config.read_text()) | flags))
    if is_mutant:
        monkeypatch.setattr(mounting, "OPTIONS", (f"-passfile={ann.passphrase}",))
    with mounted(ann) as plain:
        (plain / "secret").touch()
    assert ("secret" in os.listdir(config.parent)) == is_mutant


@contextmanager
def recorded():
    """All bytes that this process sends, to gateways and to the cluster, before any TLS."""
    sent = bytearray()

    def to_gateway(original, connection, data):
        sent.extend(data)
        return original(connection, data)

    def to_cluster(original, stream, buffers):
        sent.extend(b"".join(buffers))
        return original(stream, buffers)

    with Taps() as taps:
        taps.around(http.client.HTTPConnection, "send", to_gateway)
        for kind in (RealStream, CompiledTlsStream):
            taps.around(kind, "send_nowait", to_cluster)
        yield sent


def use_every_way(desk, word: str) -> list[bytes]:
    """Returns the contents."""
    small, large = word.encode() * 3, word.encode() * 100_000
    top = f"crypt://hr/{word}-{desk.home.name}"
    desk.run("mkdir", top)
    for data in (small, large):
        desk.put(f"{word}-{desk.home.name}/{word}", data)
    desk.run("cp", f"{top}/{word}", f"{top}/{word}.copy")
    desk.run("mv", f"{top}/{word}.copy", f"{top}/{word}.moved")
    desk.run("rm", f"{top}/{word}.moved")
    desk.run("trash", "list", top)
    desk.run("trash", "restore", f"{top}/{word}.missing", code=1)
    desk.run("versions", f"{top}/{word}")
    desk.run("ls", f"{top}/{word}.missing", code=1)
    return [small, large]


def test_no_request_and_no_server_has_a_plain_name_content_or_key(desk_of, clinic):
    word, control = "Confidential", "PublicControl"
    with recorded() as sent:
        ann = desk_of(clinic.ann).create()
        operator = desk_of(None).unlock(ann)
        contents = use_every_way(ann, word) + use_every_way(operator, word)
        with dfs.connect("crypt://hr") as fs:
            put(fs, f"/{word}.library", contents[0])
            fs.setxattr(f"/{word}.library", f"user.{word}", contents[0])
        ann.ok("add", ann.folder, "crypt://hr")
        for number, data in enumerate(contents[:2]):
            (ann.folder / f"{word}.{number}").write_bytes(data)
        ann.ok("run", "--once")
        (ann.folder / f"{word}.0").rename(ann.folder / f"{word}.renamed")
        ann.ok("run", "--once")
        ann.ok("versions", ann.folder / f"{word}.1")
        (ann.home / "plain").write_text(f"{control}-data" * 10_000)
        operator.run("put", ann.home / "plain", f"{TEAM}/{control}-key")
        ann.variables |= {"DFS_WEB_URL": ann.url, "DFS_WEB_TOKEN": ann.token}
        ann.run("mkdir", f"{TEAM}/{control}-web")
    with mounted(ann) as plain:
        (plain / f"{word}.mount").write_bytes(contents[1])
        (plain / f"{word}.link").symlink_to(word)
    clinic.dfs("sync", clinic.mount)
    clinic.dfs("snapshot", "create", "searched")
    clinic.dfs("meta", "dump", clinic.local.root / "searched.dump")
    key, passphrase = keyring.get("hr").key(), ann.passphrase.read_bytes().strip()
    raw = [key.master, *(hashlib.sha256(data).digest() for data in contents)]
    secrets = [word.encode(), passphrase, key.as_text().encode(), *raw]
    secrets += [form for one in raw for form in (one.hex().encode(), base64.b64encode(one))]
    controls = [f"{control}-{end}".encode() for end in ("key", "web", "data")]
    files = [path for path in clinic.local.root.rglob("*") if path.is_file()]
    for place in ([bytes(sent)], map(data_of, files)):
        found = {one for data in place for one in secrets + controls if one in data}
        assert found == set(controls)


def data_of(path: Path) -> bytes:
    """Without its holes, which are most of a database. A server may just have removed it."""
    parts, offset = [], 0
    with suppress(OSError), path.open("rb", buffering=0) as file:
        while True:
            start = file.seek(offset, os.SEEK_DATA)
            offset = file.seek(start, os.SEEK_HOLE)
            parts.append(os.pread(file.fileno(), offset - start, start))
    return b"".join(parts)
