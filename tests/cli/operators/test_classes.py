"""`dfs class` on a real cluster. It has its own, since packing freezes the chunks of all files."""

import json
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs.cli.exits import Exit
from dfs.cli.operators import class_keys
from tests.cli.conftest import Dfs, local
from tests.local.ports import base_port
from tests.support.sim_packs import text

DATA = text(1, 300_000)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    root = tmp_path_factory.mktemp("classes")
    local("up", "--root", root, "--masters", 1, "--base-port", base_port(), "--tier", "hdd=1-3")
    yield root
    local("down", "--root", root, "--purge", "--yes")


def listed(dfs: Dfs) -> dict[str, dict]:
    return {one["name"]: one for one in dfs.json("class", "list")["classes"]}


def test_a_tree_gets_an_encrypted_class_and_is_packed(dfs: Dfs, cluster: Path) -> None:
    assert dfs("class", "key", "vault") == Exit.OK
    key = cluster / "keys" / "vault.key"
    made = key.read_text()
    assert (dfs.out.decode(), stat.S_IMODE(key.stat().st_mode)) == (f"{key}\n", 0o600)
    assert re.fullmatch("[0-9a-f]{64}\n", made)
    assert (dfs("class", "key", "vault"), key.read_text()) == (Exit.USAGE, made)
    assert dfs("class", "create", "secret", "--key", "vault", "--tier", "hdd") == Exit.OK
    assert '"vault"' in json.dumps(dfs.json("status"))
    dfs.ok("mkdir", "-p", ":/a/b")
    for path in (":/a/b/f", ":/a/g", ":/outside"):
        dfs.write(path, DATA)
    dfs.ok("class", "set", "-r", "secret", ":/a")
    found = dfs.json("class", "list", ":/a/b/f", ":/outside")
    assert [one["class"] for one in found] == ["secret", "standard"]
    assert dfs("mv", ":/outside", ":/a") == Exit.FAILURE

    assert dfs("class", "apply", ":/a") == Exit.OK
    assert dfs.out.startswith(b"class secret: 586K of data are stored in ")
    use = listed(dfs)["secret"]
    assert (use["plain_bytes"], use["waiting_bytes"]) == (2 * len(DATA), 0)
    assert use["stored_bytes"] < 1.5 * len(DATA)
    assert not [one for one in dfs.json("snapshot", "list") if "apply" in one["name"]]
    assert dfs.ok("stat", ":/a/g")[-1].endswith("secret, 1 of 1 chunk packed")
    assert dfs.json("stat", ":/outside")[0]["packed_chunks"] == 0
    assert "is packed" in dfs.ok("info", ":/a/g")[-1]
    dfs.ok("cat", ":/a/g")
    assert dfs.out == DATA
    assert dfs("class", "compact", "secret") == Exit.OK
    assert b"the trash" in dfs.out
    assert dfs("class", "set", "-r", "standard", ":") == Exit.PARTIAL
    assert "/a and 3 more: not changed, since the data would lose its key" in dfs.err
    assert {one["class"] for one in dfs.json("class", "list", ":/a", ":/a/b/f")} == {"secret"}
    dfs.ok("class", "set", "standard", ":/a/g", "--force")
    assert dfs.json("class", "list", ":/a/g")[0]["class"] == "standard"
    created = "create open --then secret --idle 1d --return --return-unencrypted"
    assert dfs("class", *created.split()) == Exit.OK
    assert dfs("class", "set", "secret", "--return-to", "open", ":/a/b/f") == Exit.FAILURE
    dfs.ok("class", "set", "secret", "--return-to", "open", ":/a/b/f", "--force")


def test_apply_names_a_copy_whose_data_stays_in_another_class(dfs: Dfs) -> None:
    assert dfs("class", "create", "copies") == Exit.OK
    dfs.write(":/source", DATA)
    dfs.ok("cp", ":/source", ":/copy")
    dfs.ok("class", "set", "copies", ":/copy")
    for path, code in ((":/copy", Exit.FAILURE), ("/", Exit.PARTIAL)):
        assert dfs("class", "apply", path) == code
        assert re.search("/copy.*: its data stays in class standard", dfs.err)
    dfs.ok("class", "set", "copies", ":/source")
    assert dfs("class", "apply", ":/copy") == Exit.OK


def test_old_s3_versions_get_the_key_of_their_objects(dfs: Dfs) -> None:
    assert dfs("class", "key", "objects") == Exit.OK
    assert dfs("class", "create", "objects", "--key", "objects") == Exit.OK
    dfs.ok("mkdir", "-p", ":/site/a", ":/site/b")
    assert dfs("s3", "bucket", "add", ":/site", "--name", "site") == Exit.OK
    versions = [f"/.dfs-s3/buckets/site/versions/{name}/f/1o" for name in "ab"]
    for path in versions:
        dfs.ok("mkdir", "-p", os.path.dirname(path))
        dfs.write(path, DATA)
    dfs.write(":/site/a/f", b"small")
    dfs.ok("class", "set", "-r", "objects", ":/site/a")
    assert [one["class"] for one in dfs.json("class", "list", *versions)] == ["objects", "standard"]
    assert dfs("class", "apply", ":") == Exit.OK
    assert listed(dfs)["objects"]["plain_bytes"] == len(DATA) + len(b"small")


def test_apply_says_which_class_never_packs(dfs: Dfs) -> None:
    dfs.ok("class", "set", "hot", ":")
    dfs.write(":/f", DATA)
    assert dfs("class", "apply", "/") == Exit.OK
    assert b"class hot never packs" in dfs.out


def test_a_change_keeps_the_other_settings(dfs: Dfs) -> None:
    created = "warm", "--after", "2h", "--then", "standard", "--idle", "90d", "--code", "2+1"
    assert dfs("class", "create", *created, "--force") == Exit.OK
    assert dfs.err.startswith("warning: 2+1 loses data")
    assert dfs("class", "change", "warm", "--idle", "never") == Exit.OK
    found = listed(dfs)["warm"]
    assert (found["after_s"], found["code"], found["then"]) == (7200, "2+1", None)
    assert dfs("class", "list") == Exit.OK
    assert re.search(rb"^warm +2 h +2\+1 ", dfs.out, re.MULTILINE)


def test_the_options_of_two_way_tiers(dfs: Dfs) -> None:
    def changed(options: str) -> tuple:
        assert dfs("class", "change", "smart", *options.split()) == Exit.OK
        found = listed(dfs)["smart"]
        return found["idle_s"], found["hot_size_bytes"], found["returns"]

    created = "create smart --then standard --idle auto --hot-size 2T"
    assert dfs("class", *created.split()) == Exit.OK
    assert b"then standard to keep about 2.0T, used files return" in dfs.out
    returns = {"budget": "auto", "guard": True, "unencrypted": False}
    assert changed("--hot-size 1T") == (None, 1 << 40, returns)
    returns |= {"budget": 5 << 30, "guard": False}
    assert changed("--return-budget 5G --no-guard") == (None, 1 << 40, returns)
    assert changed("--idle 1d") == (86_400, None, returns)

    dfs.ok("mkdir", ":/old")
    dfs.write(":/old/f", DATA)
    dfs.ok("class", "set", "-r", "standard", "--return-to", "smart", ":/old")
    found = dfs.json("class", "list", ":/old", ":/old/f")
    assert [one.get("moved_from") for one in found] == [None, "smart"]
    dfs.ok("cat", ":/old/f")
    [use] = [one for one in dfs.json("usage")["tiers"] if one["name"] == "smart"]
    assert (use["reads"], use["cold_share"]) == (1, 1.0)
    assert [line for line in dfs.ok("usage") if re.match(r"smart .* 100\.0 % .* 5\.0G", line)]

    assert changed("--no-return") == (86_400, None, None)
    assert changed("--return --return-budget unlimited")[2]["budget"] == "unlimited"
    assert changed("--idle never") == (None, None, None)


MISTAKES = (
    ("create x --return", "add --then and --idle"),
    ("create x --then hot --idle auto", "--hot-size belong together"),
    ("create x --then hot --idle 1d --hot-size 1T", "--hot-size belong together"),
    ("create x --then hot --idle auto --hot-size 1T --no-return", "always return"),
    ("create x --then hot --idle 1d --no-guard", "need --return"),
    ("create x --return-budget 0", "above 0"),
    ("create x --hot-size much", "no size"),
    ("set hot --return-to standard :", "change standard --return"),
    ("set hot --return-to hot :", "already be in class hot"),
    ("create x --after soon", "such as 90s"),
    ("create x --after 99999999999999999999999d", "100 years"),
    ("create x --code 4x2", "such as 4+2"),
    ("create x --code 4+2", "needs 6 chunkservers"),
    ("create x --tier tape", "choose one of hdd"),
    ("create x --key absent", "dfs class key absent"),
    ("create x --then nothing --idle 1d", "no class nothing"),
    ("create x\udcff", "cannot be the name"),
    ("change x --after 1d", "no class x"),
    ("change standard", "what to change"),
    ("set x :", "no class x"),
    ("compact x", "no class x"),
    ("key ../x", "cannot be the name"),
)


def test_mistakes_are_explained_and_change_nothing(dfs: Dfs) -> None:
    before = list(listed(dfs))
    for arguments, said in MISTAKES:
        assert dfs("class", *arguments.split()) == Exit.USAGE, arguments
        assert said in dfs.err
    assert list(listed(dfs)) == before


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
def test_a_key_belongs_to_the_user_of_the_clusters_key(tmp_path: Path) -> None:
    (tmp_path / "key").touch()
    os.chown(tmp_path / "key", 1234, 5678)
    made = Path(class_keys.make("vault", None, str(tmp_path / "key")))
    assert [(p.stat().st_uid, p.stat().st_gid) for p in (made, made.parent)] == [(1234, 5678)] * 2
