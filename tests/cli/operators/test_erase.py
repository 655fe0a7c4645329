"""`dfs erase` and `dfs erasure`. They get a cluster of their own, whose history they destroy."""

import json
import sys

import pytest

from tests.cli.conftest import running_cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from running_cluster(tmp_path_factory.mktemp("erase"), chunkservers=1)


@pytest.fixture
def case(dfs):
    dfs.ok("mkdir", ":/case")
    for name in ("file", "moved\nout"):
        dfs.write(f":/case/{name}", b"data")
    return dfs.path(":/case")


def test_a_dry_run_shows_what_goes_and_what_stays(dfs, case):
    assert dfs("snapshot", "create", "dry") == 0
    dfs.ok("mv", ":/case/moved\nout", ":/kept\nfile")
    assert dfs.ok("erase", case, "--dry-run") == [
        f"to erase: {case}",
        "  1 file (4B) and 1 directory, with all versions",
        "  2 names now, 0 in the trash, in 1 snapshot",
        "  owners: uid {} (2)".format(dfs.json("erase", case, "--dry-run")["owners"][0]["uid"]),
        "to keep:",
        f"  {dfs.here}/kept\\x0afile: was moved or linked here",
    ]
    assert dfs.ok("ls", case) == ["file"]


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        (("/", "--id", "a", "--yes"), 2, "the root cannot be erased"),
        ((":/case", "--yes"), 2, "--id"),
        ((":/case", "--id", "a"), 2, "Add --yes"),
        ((":/case", "--id", "a b", "--yes"), 2, "cannot name an erasure"),
        ((":/case", ":/typo", "--id", "a", "--yes"), 1, "--missing-ok"),
        (("--id", "a", "--yes"), 2, "no erasure a is known"),
        (("--user", "nobody", "--id", "a", "--yes"), 2, "no account has or had"),
    ],
)
def test_a_mistake_changes_nothing(dfs, case, arguments, code, text):
    assert (dfs("erase", *arguments), text in dfs.err) == (code, True), dfs.err
    assert "file" in dfs.ok("ls", case)
    assert dfs("erasure", "a") == 2


def test_it_asks_and_takes_no_for_an_answer(dfs, case, monkeypatch):
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True, raising=False)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "n")
    assert dfs("erase", case, "--id", "asked") != 0
    assert "2 files" in dfs.err
    assert "file" in dfs.ok("ls", case)


def test_an_erasure_is_pending_until_its_cleaning(dfs, case):
    assert dfs("snapshot", "create", "changed") == 0
    assert dfs("erase", case, "--id", "case-17", "--yes", "--json") == 4
    report = json.loads(dfs.out)
    assert (report["state"], report["files"], report["places"][0]["state"]) == (
        "pending",
        2,
        "erased",
    )
    assert dfs("erasure", "case-17", "--now", "--wait") == 0
    assert "  masters" in dfs.out.decode()
    assert [(one["id"], one["state"]) for one in dfs.json("erasure")] == [("case-17", "erased")]
    assert dfs.ok("ls", f"/.snapshots/changed{dfs.here}") == []
    assert "changed by an erasure" in dfs.ok("snapshot", "list")[-1]
