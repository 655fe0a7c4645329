"""Operators' mistakes and a source that sends nonsense get one line, and change nothing."""

import random

import pytest
from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages import operations as ops
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Depth, EndMirror, PauseMirror, Role, Verify
from dfs.mirror import link, process, serving
from dfs.mirror.classes import ClassMatch
from dfs.mirror.protocol import Packed
from dfs.net.rpc import Reply
from dfs.rules.levels import OURS, Release
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import Inode, key, new_inode
from dfs.rules.namespace.tables import INODES
from master.check.state import check_state
from master.scanning.findings import Found, Kind
from tests.mirror.rules.common import mirrored, refusal, with_rows
from tests.mirror.sites import make_directory, play, write
from tests.simulation.cluster import Knobs


@pytest.fixture(autouse=True)
def _any_logs(expected_logs):
    expected_logs("")


def test_commands_at_the_wrong_site_say_what_to_do(tmp_path):
    async def scene(sites):
        async with sites.a.client() as client:
            await write(client, b"mine", b"bytes")
        assert "--set-aside" in (await refusal(sites.a.follow())).message
        assert "has no mirror" in (await refusal(sites.a.ask(Demote()))).message
        await mirrored(sites)
        for message in (PauseMirror(True), Verify(Depth.DATA)):
            assert "is no mirror" in (await refusal(sites.a.ask(message))).message
        assert "is a mirror already" in (await refusal(sites.b.ask(Demote()))).message
        assert "promote" in (await refusal(sites.b.ask(EndMirror()))).message
        assert (sites.a.site.role, sites.b.site.role) == (Role.SOURCE, Role.MIRROR)
        await sites.must_be_equal()

    play(tmp_path, scene)


def other_key(sites):
    sites.a.restart_link(key=b"another key of another link")


def other_release(sites):
    sites.taps.replace(serving, "OURS", Release("9.9.9", OURS.level + 1))


def itself(sites):
    sites.b.restart_link(peer=sites.b.wanted.listen)


def a_master(sites):
    sites.b.restart_link(peer=sites.a.cluster.masters[1])


def garbage(sites):
    sites.taps.replace(serving, "packed", lambda _: Reply(Packed(), [b"no zstd"]))


def a_bomb(sites):
    bomb = link.zstd.compress(bytes(64 << 20))
    sites.taps.replace(serving, "packed", lambda _: Reply(Packed(), [bomb]))


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        (other_key, "has another link key"),
        (other_release, "install one release at both"),
        (itself, "is this site"),
        (a_master, "is no `dfs mirror run`"),
        (garbage, "the other site has sent no Greeting"),
        (a_bomb, "incomplete, or too long"),
    ],
)
def test_a_wrong_peer_gets_one_line(mistake, text, tmp_path, caplog):
    async def scene(sites):
        async with sites.a.client() as client:
            await write(client, b"file", b"bytes")
        mistake(sites)
        await sites.clock.sleep(6)
        await sites.b.follow()
        await sites.until_problem(sites.b, text)
        await sites.clock.sleep(12)
        assert (sites.a.site.role, sites.b.site.landed) == (Role.NONE, None)

    play(tmp_path, scene)
    assert len([one for one in caplog.messages if one.startswith("b-link") and text in one]) == 1


def test_damaged_rows_never_leave_an_unsound_mirror(tmp_path):
    """Each round has one row with a changed byte, or lacks one. What lands has to pass fsck."""
    chance, due, refused = random.Random(1), [], []

    def damaged(at, value):
        if not due or chance.random() > 0.2:
            return [(at, value)]
        due.clear()
        row = bytearray(at + (value or b""))
        row[chance.randrange(min(len(row), len(at) + 150))] ^= 1 << chance.randrange(8)
        return chance.choice(
            ([], *[[(bytes(row[: len(at)]), value and bytes(row[len(at) :]))]] * 3)
        )

    async def scene(sites):
        sites.landings.is_strict = False
        sites.taps.replace(process, "AFTER_NONSENSE_S", 0.1)
        with_rows(sites, damaged)
        await mirrored(sites)
        async with sites.a.client() as client:
            for number in range(25):
                rounds, landed = sites.b.site.rounds, sites.landings.count
                due.append(True)
                folder = await make_directory(client, b"%d" % number)
                await client.perform(ops.MakeSymlink(folder, b"link", b"target", ROOT))
                await client.perform(ops.SetXattr(folder, b"user.a", b"value", 0, ROOT))
                await write(client, b"%d/file" % number, bytes(chance.choice((10, 20_000))))
                await sites.until(lambda: sites.b.site.rounds > rounds and not sites.b.site.round)  # noqa: B023
                refused.append(sites.landings.count == landed)
                found = [one for one in check_state(sites.b.tables) if isinstance(one, Found)]
                assert {one.kind for one in found} <= {Kind.BAD_CONTENTS}  # reads fail with EIO

    play(tmp_path, scene, knobs=Knobs(mark_gap_s=0.1))
    assert sum(refused) > 5


def test_what_the_source_encrypts_needs_an_encrypted_class():
    ours = [StorageClass(0, "standard"), StorageClass(1, "Hot"), StorageClass(2, "plain")]
    ours.append(StorageClass(65539, "secret", key="k"))
    theirs = [
        (0, "hot", False),
        (2, "cold", False),
        (65537, "secret", True),
        (65538, "plain", True),
    ]
    match = ClassMatch(theirs, ours)

    def own_class(number):
        inode = replace(new_inode(2, 0o100644, 0, 0, 0), storage_class=number)
        return Inode.decode(2, match.own(site_rows.position(INODES, key(2)), inode.encode()))

    assert [own_class(number).storage_class for number in (0, 2, 65537)] == [1, 0, 65539]
    with pytest.raises(Failure, match="encrypts files in the class plain") as caught:
        own_class(65538)
    assert caught.value.code is Code.CONFIG
    ours.append(StorageClass(65540, "plain-encrypted", key="k"))
    assert ClassMatch(theirs, ours).numbers[65538] == 65540
    assert ClassMatch([(7, "secret-encrypted", True)], ours).numbers == {7: 65539}  # the way back
