"""Makes `COMMIT-mirror.tar.xz`: the source `a/` and its mirror `b/`, each with two servers.

    python -m tests.stored.mirror COMMIT

The mirror has the files of `fill` in `/copied`, and a snapshot of them. It lacks `/later`.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from dfs.local.state import PORTS
from tests.shards.real import Sharded
from tests.stored.cluster import FACTS, HERE, SERVERS, facts, fill, made_by, store

LATER = b"the mirror lacks this\n" * 5000


@contextmanager
def linked(a: Sharded, b: Sharded, first_port: int) -> Iterator[None]:
    """Run `dfs mirror run` at both sites."""
    (key := a.root / "link.key").touch(0o600)
    key.write_text(a.run("mirror", "key"))
    ends = [f"127.0.0.1:{port}" for port in (first_port, first_port + 1)]
    variables = os.environ | {"PYTHONPATH": str(a.source)} if a.source else None
    with ExitStack() as stack:
        for site, own, other in zip((a, b), ends, reversed(ends), strict=True):
            command = [sys.executable, "-m", "dfs.cli.main", "--config", site.root / "client.toml"]
            command += ["mirror", "run", "--listen", own, "--peer", other, "--link-key", key]
            process = subprocess.Popen(command, cwd=a.source, env=variables)
            stack.callback(stack.enter_context(process).terminate)
        yield


def make(commit: str) -> None:
    with made_by(commit) as a, made_by(commit) as b:
        top = a.root.parent
        a.root, b.root, b.base_port = top / "a", top / "b", a.base_port + PORTS
        a.ok("up", *SERVERS, "--mount", a.mount)
        b.ok("up", *SERVERS)
        with linked(a, b, b.base_port + PORTS):
            fill(a.mount / "copied")
            a.run("sync", a.mount)
            b.run("mirror", "follow")
            b.until(lambda: "copied" in b.attempt("ls", "/").stdout)
            a.run("snapshot", "create", "first")
            b.until(lambda: "first" in b.run("snapshot", "list"))
        (top / FACTS).write_text(json.dumps(facts(a.mount / "copied"), indent=1))
        (a.mount / "later").write_bytes(LATER)
        for site in (a, b):
            site.ok("down")
        data = [
            f"{site}/{name}" for site in "ab" for name in ("master-1/state.mdb", "chunkserver-1")
        ]
        store(top, HERE / f"{commit}-mirror.tar.xz", [*data, FACTS])


if __name__ == "__main__":
    make(sys.argv[1])
