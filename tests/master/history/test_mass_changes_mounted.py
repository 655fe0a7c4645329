"""Real programs on a real mount raise no alert, and one that destroys files does."""

import json
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from dfs.rules.damage.mass_changes import SUSPICIOUS_FILES
from tests.local.driver import Local
from tests.support.mounted_trash import dfs
from tests.support.scenarios import content

pytestmark = pytest.mark.mount

FILES = SUSPICIOUS_FILES + 10
WORK = f"""
git init -q -b one . && git config user.name ann && git config user.email ann@example.org
for n in $(seq {FILES}); do printf 'int a%d;%20000s\\n' $n '' >$n.c; done
git add . && git commit -qm one && git checkout -qb two
sed -i s/a/b/ *.c && git commit -qam two && git checkout -q one
make -s CFLAGS=-MD $(seq -f %g.o {FILES})
rsync -a "$0" .
for n in $(seq {FILES}); do echo line >$n.log; mv $n.log $n.log.1; done
gzip *.log.1
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Local]:
    made = Local(tmp_path)
    try:
        made.ok("up", "--masters", 1, "--mount", tmp_path / "a")
        yield made
    finally:
        made("down", "--force", "--purge", "--yes")


def do_ordinary_work(work: Path, photos: Path) -> None:
    for folder in (work, photos):
        folder.mkdir()
    for number in range(FILES):
        (photos / f"{number}.jpg").write_bytes(content(number, 20_000))
    subprocess.run(["sh", "-ec", WORK, photos], cwd=work, check=True)
    with closing(sqlite3.connect(work / "orders.db", isolation_level=None)) as database:
        database.execute("create table orders (data)")
        for _ in range(FILES):
            database.execute("insert into orders values (randomblob(2000))")


@pytest.mark.long(covered_by="test_mass_changes.py")
@pytest.mark.parametrize("has_work", [False, pytest.param(True, marks=pytest.mark.long)])
def test_only_the_destroyed_files_are_in_the_alert(
    cluster: Local, tmp_path: Path, *, has_work: bool
) -> None:
    """A single file of the ordinary work would change its folder, its count and its snapshot."""
    (offers := tmp_path / "a/offers").mkdir()
    for number in range(FILES):
        (offers / f"{number}.docx").write_bytes(b"an offer\n" * (3000 if number % 2 else 20))
    if has_work:
        do_ordinary_work(tmp_path / "a/work", tmp_path / "photos")
    dfs(cluster, "snapshot", "create", "before")

    def alerts() -> list[dict]:
        return json.loads(dfs(cluster, "snapshot", "alerts", "--json"))

    assert not alerts()
    for number in range(FILES):
        path = offers / f"{number}.docx"
        noise = content(3, path.stat().st_size)
        with path.open("r+b" if number % 3 else "wb") as file:
            file.write(noise)
    cluster.until(lambda: any(one["files"] >= FILES for one in alerts()))
    [alert] = alerts()
    assert (alert["files"], alert["command"]) == (
        FILES,
        "dfs rewind /offers --to before --remove-only 0",
    )
    for shown in (dfs(cluster, "status"), dfs(cluster, "snapshot", "alerts")):
        assert alert["command"] in shown
        assert alert["client"] in shown
    cluster.until(lambda: "alert-" in dfs(cluster, "snapshot", "list"))
    dfs(cluster, "fsck")
    dfs(cluster, "snapshot", "dismiss", alert["id"])
    assert not alerts()
