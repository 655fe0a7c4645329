"""`dfs user` and `dfs web run`, against a cluster of real processes."""

import io
import os
import pwd
from pathlib import Path

import pytest

from dfs.cli.exits import Exit
from dfs.cli.target import CommandSession
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.s3.auth.keys import Keys
from tests.cli.conftest import Dfs

pytestmark = pytest.mark.mount


def test_an_account_from_its_invitation_to_its_end(
    dfs: Dfs, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = dfs.json(
        "user",
        "create",
        "una",
        "--groups",
        "weavers,77",
        "--home",
        ":/una",
        "--url",
        "https://a.test/",
    )
    uid = made["uid"]
    assert 70_000 <= uid < 100_000
    assert made["invitation"].startswith(f"https://a.test/invite/{uid}.")
    assert dfs.ok("ls", "-l", ":")[-1].startswith("drwx------")
    assert f"una:!:{uid}:{uid}:/mnt{dfs.here}/una:/nonexistent:/usr/sbin/nologin" in dfs.ok(
        "user", "export", "--mount", "/mnt"
    )
    assert any(
        row["name"] == "weavers" and row["members"] == "una"
        for row in dfs.json("user", "export", "group")
    )
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"long enough now\nshort\n")))
    assert dfs.json("user", "set", "una", "--password-stdin")["has_password"]
    dfs.ok("user", "set", "una", "--email", "una@example.org")
    assert dfs("user", "invite", "una", "--mail") == Exit.USAGE  # there is no mail server
    dfs.ok("user", "disable", "una")
    assert any(
        row.startswith("una ") and row.endswith("disabled") for row in dfs.ok("user", "list")
    )
    for bad in (
        ("create", "una"),
        ("create", "root"),
        ("create", "a:b\n"),
        ("create", "twin", "--uid", uid),
        ("create", "odd", "--home", "/.dfs-s3/people"),
        ("set", "una", "--password-stdin"),
        ("set", "una", "--email", "none"),
        ("invite", "una"),
        ("delete", "nobody-at-all"),
    ):
        assert (dfs("user", *bad), dfs.err.count("\n")) == (Exit.USAGE, 1), bad
    dfs.ok("user", "delete", "una")
    assert dfs.json("user", "create", "una", "--role", "guest")["uid"] > uid


@pytest.mark.skipif(os.getuid() != 0, reason="keys are root's to manage")
def test_access_keys_follow_the_account(dfs: Dfs) -> None:
    before = dfs.json("s3", "key", "create", "--uid", 4711, "--name", "Old", "--email", "o@a.test")
    made = dfs.json("user", "create", "otto", "--uid", 4711, "--groups", "7", "--home", ":")
    assert made["email"] == "o@a.test"
    dfs.ok("user", "set", "otto", "--groups", "8,9")
    after = dfs.json("s3", "key", "create", "--uid", 4711)

    async def check(session: CommandSession) -> int:
        keys = Keys(session.env, session.client)
        assert (await keys.name_of(4711), await keys.uid_by_email("o@a.test")) == ("otto", 4711)
        for told in (before, after):
            key = await keys.find(told["access_key"])
            assert key is not None
            assert key.groups == (8, 9)
        return 0

    assert dfs.inside(check) == 0


@pytest.mark.skipif(os.getuid() != 0, reason="keys are root's to manage")
def test_access_keys_stop_with_their_account(dfs: Dfs) -> None:
    def enabled() -> list[bool]:
        listed = {one["access_key"]: one["enabled"] for one in dfs.json("s3", "key", "list")}
        return [listed[name] for name in names]

    names = [dfs.json("s3", "key", "create", "--uid", u)["access_key"] for u in [4721] * 3 + [4722]]
    dfs.json("user", "create", "kay", "--uid", 4721, "--home", ":")
    dfs.ok("s3", "key", "disable", names[1])
    dfs.ok("user", "disable", "kay")
    dfs.ok("user", "set", "kay", "--groups", "8")
    for bad in (("enable", names[0]), ("create", "--uid", 4721)):
        assert dfs("s3", "key", *bad) == Exit.USAGE
        assert "dfs user set kay --enable" in dfs.err
    assert enabled() == [False, False, False, True]
    dfs.ok("s3", "key", "disable", names[2])
    dfs.ok("user", "set", "kay", "--enable")
    assert enabled() == [True, False, False, True]
    dfs.ok("user", "delete", "kay")
    dfs.json("user", "create", "kay", "--uid", 4721, "--home", ":")
    assert enabled() == [False, False, False, True]
    dfs.ok("s3", "key", "enable", names[0])
    assert enabled()[0]


@pytest.mark.skipif(os.getuid() != 0, reason="keys are root's to manage")
def test_name_and_address_are_the_accounts_and_go_with_it(dfs: Dfs) -> None:
    async def in_s3(session: CommandSession) -> int:
        keys = Keys(session.env, session.client)
        assert await keys.uids_of("nora") == [await keys.uid_by_email("n@a.test")]
        return (await keys.uids_of("nora"))[0]

    async def count_in_s3(session: CommandSession) -> int:
        return len(await Keys(session.env, session.client).uids_of("nora"))

    dfs.json("user", "create", "nora", "--uid", 4731, "--home", ":")
    assert dfs("s3", "key", "create", "--uid", 4731, "--name", "N", "--email", "n@a.test") == 0
    assert "the name stays nora" in dfs.err
    assert dfs.json("user", "set", "nora")["email"] == "n@a.test"
    assert dfs.inside(in_s3) == 4731
    dfs.ok("user", "delete", "nora")
    dfs.json("user", "create", "nora", "--uid", 4732, "--home", ":", "--email", "n@a.test")
    assert dfs.inside(count_in_s3) == 0  # policies do not reach somebody without a key
    assert dfs("s3", "key", "create", "--uid", 4732) == 0
    assert dfs.inside(in_s3) == 4732


def test_with_people_of_the_system_the_machine_has_the_last_word(
    dfs: Dfs, cluster: Path, tmp_path: Path
) -> None:
    config, settings = tmp_path / "client.toml", (cluster / "client.toml").read_text()
    settings = settings.replace('"cluster.key"', f'"{cluster}/cluster.key"')
    config.write_text(f'people = "ldap"\n{settings}')
    assert dfs("user", "list", "--config", config) == Exit.USAGE
    assert "none of dfs, system" in dfs.err
    config.write_text(f'people = "system"\n{settings}')
    daemon = pwd.getpwnam("daemon")
    dfs.json("user", "create", "alias", "--uid", daemon.pw_uid, "--gid", 4712, "--home", ":")
    stranger = dfs.json("user", "create", "stranger", "--home", ":")["uid"]
    listed = {one["uid"]: one for one in dfs.json("user", "list", "--config", config)}
    assert (listed[daemon.pw_uid]["name"], listed[daemon.pw_uid]["gid"]) == (
        "daemon",
        daemon.pw_gid,
    )
    assert not listed[stranger]["enabled"]
    for bad in (("create", "not-on-this-machine"), ("set", "daemon", "--groups", "7")):
        assert dfs("user", *bad, "--config", config) == Exit.USAGE
        assert 'people = "system"' in dfs.err


@pytest.mark.parametrize("listen", ["0.0.0.0:8080", ":8080", "[::]:8080", "localhost.test:8080"])
def test_off_localhost_the_gateway_needs_tls_or_a_proxy(dfs: Dfs, listen: str) -> None:
    # Without a configuration nothing could listen, even if the check failed.
    assert dfs("web", "run", "--listen", listen, "--config", "/dev/null/none") == Exit.USAGE
    assert "--proxy ADDRESS" in dfs.err


@pytest.mark.skipif(os.getuid() != 0, reason="keys are root's to manage")
def test_nobody_takes_the_name_or_address_that_another_uid_has_in_s3(dfs: Dfs) -> None:
    dfs.json("s3", "key", "create", "--uid", 4741, "--name", "backup", "--email", "b@a.test")
    dfs.json("user", "create", "pia", "--uid", 4742, "--home", ":")
    for bad in (
        ("user", "create", "backup", "--home", ":"),
        ("user", "create", "uid-4741", "--home", ":"),
        ("user", "create", "quin", "--home", ":", "--email", "B@a.test"),
        ("user", "set", "pia", "--name", "backup"),
        ("s3", "key", "create", "--uid", 4743, "--name", "pia"),
    ):
        assert (dfs(*bad), dfs.err.count("\n")) == (Exit.USAGE, 1), bad
        assert "uid 474" in dfs.err
    dfs.json("user", "create", "backup", "--uid", 4741, "--home", ":")


def test_an_administrator_makes_a_team_folder_and_ends_its_link(dfs: Dfs) -> None:
    uid = dfs.json("user", "create", "rae", "--groups", "potters", "--home", ":")["uid"]
    assert dfs("user", "folder", ":/team", "--group", "poters") == Exit.USAGE
    dfs.ok("user", "folder", ":/team", "--group", "potters")
    assert dfs.ok("ls", "-l", ":")[-1].startswith("drwxrws---")

    async def link(session: CommandSession) -> int:
        shares = Shares(session.env, session.client)
        team = await session.tree.find(dfs.path(":/team").encode())
        await shares.add(shares.as_link(Share("", uid, team.inode))[0])
        return 0

    dfs.inside(link)
    (told,) = dfs.json("web", "share", "list")
    assert (told["maker"], told["is_link"], told["path"]) == ("rae", True, dfs.path(":/team"))
    assert dfs("web", "share", "end", told["share_id"], "none") == Exit.USAGE
    assert dfs.ok("web", "share", "list")[1].split()[1:4] == ["rae", "link", "view"]
    dfs.ok("web", "share", "end", told["share_id"])
    assert dfs.json("web", "share", "list") == []
    for words, is_allowed in ((["forbid"], False), ([], False), (["allow"], True)):
        assert dfs.json("web", "links", *words) == {"allowed": is_allowed}
    assert (
        dfs("web", "run", "--url", "https://a.test/?dfs", "--config", "/dev/null/no") == Exit.USAGE
    )
    assert "scheme, host" in dfs.err


def test_a_home_is_handed_over_unless_others_have_theirs_in_it(dfs: Dfs) -> None:
    made = dfs.json("user", "create", "leaving", "--home", ":/leaving", "--full-name=Łucja 李")
    assert made["full_name"] == "Łucja 李"
    dfs.json("user", "create", "staying", "--home", ":/leaving/inner", "--groups=heirs")
    handing = "user", "hand-over", "leaving", "--to=staying"
    assert (dfs(*handing), "home of staying" in dfs.err) == (Exit.USAGE, True)
    dfs.ok("user", "set", "staying", "--home", ":/staying")
    assert (dfs(*handing, "--group=0"), "in no group" in dfs.err) == (Exit.USAGE, True)
    assert dfs.json(*handing, "--group=heirs") == {"path": f"{dfs.here}/Files of leaving"}
    assert (dfs(*handing), "nothing to hand over" in dfs.err) == (Exit.USAGE, True)


def test_a_new_key_says_when_it_renames_its_user(dfs) -> None:
    assert dfs("s3", "key", "create", "--uid", 4897, "--name", "ottilie") == 0
    assert dfs("s3", "key", "create", "--uid", 4897, "--email", "ottilie@a.test") == 0
    assert not dfs.err
    assert dfs("s3", "key", "create", "--uid", 4897, "--name", "gallery") == 0
    assert "the user ottilie is called gallery now" in dfs.err
