"""A small cluster's data in one file, `NAME.tar.xz`: what another version of dfs has stored.

    master-1/state.mdb, chunkserver-1/     the data directories, after an orderly stop
    state.dump                             `dfs meta dump` of the same state
    facts.json                             what `facts` said of the mount
    web-login.json                         a token of the web gateway
    answers.json                           what `changes` and `snapshot diff` printed

Run as a program this makes such a file with the code of any commit of this repository:

    python -m tests.stored.cluster COMMIT

A version that has snapshots also stores two of them, and files that share a chunk.
One that has storage classes also stores a pack, an account and a feed, and has the last two files.
One that has an audit trail also stores that, a link and a comment.
"""

import hashlib
import json
import os
import re
import stat
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import urllib3

from tests.shards.real import Sharded
from tests.support.upgrades import has_risen
from tests.whole.earlier import source_of

HERE = Path(__file__).parent
SERVERS = ("--masters", "1", "--chunkservers", "1")
SNAPSHOTS = ("first", "second")
DUMP, FACTS, LOGIN, ANSWERS = "state.dump", "facts.json", "web-login.json", "answers.json"
HOME = "home/admin"  # of the account that `dfs local up --web` makes
BASE_PORT = 10_000  # masters store addresses and call them later, so no test has these ports


def unpack(name: str, root: Path) -> None:
    """Put the data where `dfs local up --root ROOT` looks for it."""
    with tarfile.open(HERE / f"{name}.tar.xz") as archive:
        for member in archive:
            path, file = root / member.name, archive.extractfile(member)
            path.parent.mkdir(parents=True, exist_ok=True)
            if file is None:
                path.mkdir(exist_ok=True)
            else:
                path.write_bytes(file.read())


def open_archive(cluster: Sharded, name: str, *options: object) -> str:
    """Start this release on that data, and wait for its level. Returns what `up` has printed."""
    unpack(name, cluster.root)
    printed = cluster.ok("up", *options)
    cluster.until(lambda: has_risen(cluster))
    return printed


def facts(root: Path) -> dict[str, Any]:
    """All that a program can see of the files below, by path."""
    found = {}
    for path in sorted(root.rglob("*")):
        about, at = path.lstat(), str(path.relative_to(root))
        found[at] = {
            "mode": stat.filemode(about.st_mode),
            "owner": [about.st_uid, about.st_gid],
            "links": about.st_nlink,
            "mtime_ns": about.st_mtime_ns,
            "content": _content(path, about.st_mode),
        }
        if not path.is_symlink():
            found[at]["xattrs"] = {
                n: os.getxattr(path, n).hex() for n in sorted(os.listxattr(path))
            }
    return found


def _content(path: Path, mode: int) -> str:
    if stat.S_ISLNK(mode):
        return os.readlink(path)
    return hashlib.sha256(path.read_bytes()).hexdigest() if stat.S_ISREG(mode) else ""


def fill(root: Path) -> None:
    """One of everything that is kept in a way of its own."""
    text = b"what was synced stays\n"
    below = root / "d" / "e"
    below.mkdir(parents=True)
    (root / "small").write_bytes(text)
    (below / "large").write_bytes(text * 10_000)
    (root / "link").symlink_to("d/e/large")
    os.link(below / "large", root / "second name")
    with (root / "holes").open("wb") as file:
        file.seek(300_000)
        file.write(text)
    with (root / "cut").open("wb") as file:
        file.write(text * 5000)
        os.fsync(file.fileno())
        file.truncate(70_000)
    (root / "gone").write_bytes(text * 5000)
    (root / "gone").unlink()
    os.setxattr(root / "small", "user.colour", b"blue")
    (root / "small").chmod(0o640)
    os.chown(root / "small", 7, 8)


def share(mount: Path, run: Callable[..., str]) -> None:
    """Snapshots and clones, with chunks that are still shared and chunks that were changed."""
    for name in ("clone", "changed clone"):
        run("cp", "/d/e/large", f"/{name}")
    for snapshot, changed in zip(SNAPSHOTS, ("changed clone", "cut"), strict=True):
        run("snapshot", "create", snapshot)
        with (mount / changed).open("r+b") as file:
            file.write(b"after a snapshot")
    (mount / "holes").rename(mount / "d" / "holes")


def pack_and_follow(mount: Path, run: Callable[..., str]) -> str:
    """A packed file in the account's home, and a feed. Returns a cursor of that."""
    file, owner = mount / HOME / "packed", (mount / HOME).stat()
    file.write_bytes(b"what was packed stays\n" * 10_000)
    os.chown(file, owner.st_uid, owner.st_gid)
    run("class", "apply", f"/{HOME}")
    return str(json.loads(run("changes", "/").splitlines()[-1])["cursor"])


def web_api(root: Path, printed: str) -> Callable[..., Any]:
    """Return what makes REST calls as the first account. `printed` is from `dfs local up`."""
    (url,) = re.findall(r"DFS_WEB_URL=(\S+)", printed)
    headers = {"Authorization": f"Bearer {json.loads((root / LOGIN).read_text())['token']}"}

    def call(method: str, route: str, **body: Any) -> Any:
        answer = urllib3.request(method, f"{url}/api/v1{route}", headers=headers, **body)
        assert answer.status < 300, answer.data
        return answer.json() if answer.data else None

    return call


def link_and_comment(call: Callable[..., Any]) -> None:
    """A file that was saved since it got its link and its comment."""
    file = f"/files/{call('PUT', f'/content/{HOME}/offer', body=b'first')['file_id']}"
    call("POST", f"{file}/share", json={"link": True})
    call("POST", f"{file}/comments", json={"text": "Check the sum"})
    call("PUT", f"/content/{HOME}/offer", body=b"second")


def answers(run: Callable[..., str], cursor: str) -> dict[str, Any]:
    """What the commands say about the time since that cursor, in which `share` has run."""
    return {
        "cursor": cursor,
        "changes": list(map(json.loads, run("changes", "/", "--since", cursor).splitlines())),
        "diff": json.loads(run("snapshot", "diff", *SNAPSHOTS, "--json")),
        "snapshots": json.loads(run("snapshot", "list", "--json")),
    }


def all_facts(mount: Path) -> dict[str, Any]:
    """`facts` of the present, and of the snapshots that `share` takes."""
    found = facts(mount)
    for name in SNAPSHOTS:
        below = facts(mount / ".snapshots" / name)
        found |= {f".snapshots/{name}/{path}": about for path, about in below.items()}
    return found


def store(root: Path, target: Path, names: Iterable[str]) -> None:
    """Put those files and directories of the root into an archive."""
    with tarfile.open(target, "w:xz", preset=9) as archive:
        for name in names:
            archive.add(root / name, name)


@contextmanager
def made_by(commit: str) -> Iterator[Sharded]:
    """A cluster that will run the code of that commit."""
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        cluster = Sharded(Path(directory))
        cluster.source, cluster.base_port = source_of(commit, Path(directory, "source")), BASE_PORT
        try:
            yield cluster
        finally:
            cluster("down", "--force")


def make(commit: str) -> None:
    """Have the code of that commit make a cluster, and keep what it has stored."""
    with made_by(commit) as cluster:
        root, mount, ask = cluster.root, cluster.mount, cluster.run

        def has(command: str) -> bool:
            return cluster.dfs(command, "--help").returncode == 0

        more = has("class")
        printed = cluster.ok("up", "--mount", mount, *SERVERS, *["--web"] * more)
        fill(mount)
        if has("audit"):
            cluster.stop("search", 1)  # it would go on writing after the facts are taken
            ask("audit", "on")
            link_and_comment(web_api(root, printed))
        cursor = pack_and_follow(mount, ask) if more else ""
        if has("snapshot"):
            share(mount, ask)
        (root / FACTS).write_text(json.dumps(all_facts(mount), indent=1))
        ask("sync", mount)
        if more:
            (root / ANSWERS).write_text(json.dumps(answers(ask, cursor), indent=1))
        ask("meta", "dump", root / DUMP)
        cluster.ok("down")
        names = "master-1/state.mdb", "chunkserver-1", DUMP, FACTS, *[LOGIN, ANSWERS] * more
        store(root, HERE / f"{commit}.tar.xz", names)


if __name__ == "__main__":
    make(sys.argv[1])
