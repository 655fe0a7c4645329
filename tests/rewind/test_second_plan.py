"""What the trash loses during a rewind is planned again, and nothing else is."""

from dfs.files.rewind.nodes import Remainder
from dfs.files.trees import Progress
from dfs.messages.common import ROOT
from dfs.messages.operations import QuotaState, SetQuota
from dfs.messages.trash import EmptyTrash
from tests.rewind.desk import ANN, BOB, Desk, changes, skips
from tests.support.audit_trail import turn_on
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, case


def losing_trash(rig, work=None):
    """Before the first step the trash is emptied, and somebody works."""

    class Meanwhile(Progress):
        has_run = False

        async def check(self):
            if not self.has_run:
                self.has_run = True
                await rig.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)
                if work:
                    await work()

    return Meanwhile()


async def handed_over_and_removed(rig):
    ann, root = Desk(rig.client, ANN), Desk(rig.client)
    await ann.write("f", LARGE)
    await take(rig.client, b"good")
    await root.change("f", uid=BOB.uid)
    await root.remove("f")
    await rig.client.commit()
    return ann, root


@case()
async def test_a_file_that_is_made_meanwhile_stays(rig):
    ann, root = await handed_over_and_removed(rig)
    progress = losing_trash(rig, lambda: ann.of(BOB).write("f", b"new work"))
    done = await ann.rewind("good", progress=progress)
    assert (await root.contents())["f"][:20] == b"new work", (changes(done), skips(done))


@case()
async def test_a_file_that_is_open_for_writing_is_not_replaced(rig):
    ann, root = await handed_over_and_removed(rig)
    opened = []

    async def work():
        opened.append(await ann.of(BOB).open("f"))
        await opened[0].write(0, b"first")
        await opened[0].sync()

    done = await ann.rewind("good", progress=losing_trash(rig, work))
    await opened[0].write(5, b" second")
    await opened[0].sync()
    await opened[0].close()
    assert (await root.contents())["f"][:20] == b"first second", (changes(done), skips(done))


@case()
async def test_a_full_quota_is_named(rig):
    ann, root = await handed_over_and_removed(rig)

    async def work():
        await rig.client.perform(SetQuota(rig.ours, 0, 1000, QuotaState.IN_FORCE, ROOT))

    done = await ann.rewind("good", progress=losing_trash(rig, work))
    assert "quota" in skips(done)["f"]
    assert await root.contents() == {}


@case()
async def test_by_names_a_colleagues_version_that_the_trash_has_lost(rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await bob.write("f", b"old")
    await take(rig.client, b"good")
    await bob.save("f", b"bob")
    await rig.client.commit()
    await rig.clock.sleep(3)
    await ann.remove("f")
    await rig.client.commit()
    done = await bob.rewind("good", by=ANN, progress=losing_trash(rig))
    assert (skips(done), await bob.contents()) == ({"f": Remainder.OUTDATED}, {"f": b"old"})


@case()
async def test_a_new_folder_goes_once_the_second_plan_has_emptied_it(rig):
    ann, root = Desk(rig.client, ANN), Desk(rig.client)
    await ann.mkdir("d")
    await ann.write("d/f", b"old")
    await take(rig.client, b"good")
    await ann.mkdir("new")
    await ann.move("d/f", "new/f")
    await root.change("d", uid=BOB.uid)
    await root.remove("d")
    await rig.client.commit()
    done = await ann.rewind("good", progress=losing_trash(rig))
    assert (skips(done), await root.contents()) == ({}, {"d": None, "d/f": b"old"})
