"""`--by` and hard links. The trail has a write under the first of a file's names, such as "0"."""

from dfs.files.rewind.nodes import Reason
from dfs.messages.common import ROOT
from tests.rewind.desk import ANN, BOB, Desk, skips
from tests.support.audit_trail import turn_on
from tests.support.sim_snapshots import take
from tests.volumes.rig import case


async def pause(rig):
    await rig.client.commit()
    await rig.clock.sleep(3)


async def begin(rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await bob.write("a", b"old")
    await take(rig.client, b"good")
    return ann, bob, Desk(rig.client, ROOT)


@case()
async def test_damage_through_a_colleagues_link_after_the_older_name_is_removed_is_named(rig):
    ann, bob, root = await begin(rig)
    await bob.link("a", "0")
    await pause(rig)
    await ann.write("0", b"bad")
    await pause(rig)
    await bob.remove("a")
    done = await root.rewind("good", by=ANN)
    assert skips(done) == {"0": Reason.NOT_KEPT}


@case()
async def test_damage_through_a_colleagues_link_after_the_older_name_is_saved_is_named(rig):
    ann, bob, root = await begin(rig)
    await bob.link("a", "0")
    await pause(rig)
    await ann.write("0", b"bad")
    await pause(rig)
    await bob.save("a", b"bob")
    done = await root.rewind("good", by=ANN)
    assert skips(done) == {"0": Reason.NOT_KEPT}


@case()
async def test_damage_that_stays_in_a_colleagues_new_link_is_named(rig):
    ann, bob, root = await begin(rig)
    await bob.link("a", "0")
    await pause(rig)
    await ann.write("a", b"bad")
    await ann.remove("a")
    done = await root.rewind("good", by=ANN)
    assert (skips(done), await root.contents()) == (
        {"0": Reason.NOT_KEPT},
        {"a": b"old", "0": b"bad"},
    )


@case()
async def test_a_colleagues_link_and_save_in_one_commit(rig):
    ann, bob, root = await begin(rig)
    await bob.write("new", b"bob")
    await bob.link("a", "a.bak")
    await bob.move("new", "a")
    await pause(rig)
    await ann.write("a.bak", b"bad")
    done = await root.rewind("good", by=ANN)
    assert (await root.contents())["a"] == b"bob", (skips(done), done.warnings)


@case()
async def test_the_suspects_link_and_save_in_one_commit(rig):
    ann, bob, root = await begin(rig)
    await ann.write("new", b"bad")
    await ann.link("a", "a.bak")
    await ann.move("new", "a")
    await pause(rig)
    await bob.write("a.bak", b"bob")
    done = await root.rewind("good", by=ANN)
    assert (skips(done), await root.contents()) == ({}, {"a": b"old", "a.bak": b"bob"})


@case()
async def test_no_copy_undoes_a_colleagues_chmod(rig):
    ann, bob, root = await begin(rig)
    await bob.link("a", "0")
    await bob.change("a", mode=0o660)
    await pause(rig)
    await ann.write("a", b"bad")
    await ann.remove("a")
    done = await root.rewind("good", by=ANN)
    modes = {path: oct(one.mode & 0o777) for path, one in (await root.walk()).items()}
    assert (modes, skips(done)["a"]) == ({"0": "0o660"}, Reason.HARD_LINKS)


@case()
async def test_what_a_colleague_wrote_through_a_link_in_a_closed_folder_stays_closed(rig):
    ann, bob, root = await begin(rig)
    await ann.mkdir("closed", mode=0o770)
    await ann.link("a", "closed/b")
    await ann.remove("a")
    await pause(rig)
    await bob.write("closed/b", b"secret")
    await pause(rig)
    done = await root.rewind("good", by=ANN)
    assert (await root.contents())["a"] == b"old", skips(done)
