"""An erasure reaches the shard of each path, and names what it cannot find by a path."""

from dfs.admin import volumes
from dfs.client.shards import erasures
from dfs.client.shards.erasures import Erasing
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.files.documents import Documents
from dfs.messages.common import ROOT
from dfs.messages.erasure import Person, Place, PlanErasure
from master.erasure import elsewhere
from tests.erasure.rig import files_of
from tests.gateway.web.site import ANN, BOB
from tests.shards.gateways import s3_on, site_on
from tests.shards.rig import AWAY, Rig, case, erase, names, refusal
from tests.support import sim_shards
from tests.support.short_waits import short_retries
from tests.support.sim_snapshots import take
from tests.support.sim_trash import ALICE
from tests.support.web_files import id_at
from tests.support.web_jobs import Jobs
from tests.support.web_shares import share
from tests.volumes.rig import discard, mkdir, outcome, put


@short_retries
@case((Erasing._paths_by_shard, "if root:", "if root := 0:"), logs=AWAY)
async def test_each_shard_erases_its_paths(rig: Rig):
    for root in rig.roots:
        await put(rig.client, root, b"file")
    await put(rig.client, await mkdir(rig.client, rig.roots[2], b"open"), b"hers", caller=ALICE)
    taken = await take(rig.client, b"one")
    assert "another shard" in (await Erasing(rig.client, PlanErasure((b"/v/1",))).plan()).refusal
    plan = await Erasing(rig.client, PlanErasure((b"/v/1/typo",))).plan()
    assert plan.missing == (b"/v/1/typo",)
    asked = PlanErasure((b"/v/0/file", b"/v/1/file"), "case-1", Person(ALICE.uid))
    report = await erase(rig, rig.client, asked)
    assert (report.amount.files, [one.path for one in report.kept]) == (2, [b"/v/2/open/hers"])
    then = Tree(rig.client, ROOT, taken.root)
    found = [await outcome(then.find(b"v/%d/file" % shard)) for shard in range(3)]
    assert found == ["ENOENT", "ENOENT", "ok"]
    assert await names(rig.client, b"/v/1") == []
    assert [one.id for one in await erasures.reports(rig.client)] == ["case-1"]
    sim_shards.stop(rig.shards[1])
    assert "no leader of shard 1" in await refusal(erasures.report(rig.client, "case-1"))


@case((elsewhere.OtherShards.erase, "reference in self._erased", "False"))
async def test_the_records_of_gateways_go_with_a_file_of_another_shard(rig: Rig):
    site, s3 = await site_on(rig), await s3_on(rig)
    ann, bob = await site.user(ANN), await site.user(BOB)
    await s3.parts.buckets.adopt("all", (await rig.tree.find(b"/ann")).inode, 0)
    events = Documents(rig.client.shared.env, rig.client, object, "events")
    folder = await site.folder(ANN, "/ann/d")
    for marker in ("4711", "other"):
        name, text = f"NAME-{marker}.docx", f"TEXT-{marker}"
        file = await site.put(ANN, f"/ann/d/{name}", text.encode())
        await share(ann, file, users=["bob"], permission="edit", message=text)
        await bob.good("POST", f"files/{file}/comments", {"text": text})
        backup = {"destination": f"/dav/Shared%20with%20me/{name}.tmp"}
        assert (await bob.ask("COPY", f"/dav/Shared with me/{name}", **backup)).status == 201
        lock = b'<lockinfo xmlns="DAV:"><lockscope><shared/></lockscope></lockinfo>'
        assert (await ann.ask("LOCK", f"/dav/d/{name}", lock)).status == 200
        await events.put(marker, lambda _, name=name: {"bucket": "all", "key": f"d/{name}"})
    await Jobs(site).do(ann, "copy", await id_at(ann, "/ann/d/NAME-4711.docx"), to=folder)
    await take(rig.client, b"one")

    def shards_with(marker: bytes) -> set[int]:
        return {
            number
            for number, shard in enumerate(rig.shards)
            for node in sim_shards.servers_of(shard)
            if any(marker in data for _, data in files_of(rig.world, node))
        }

    assert shards_with(b"NAME-4711") == shards_with(b"TEXT-4711") == {0, 1, 2}
    paths = tuple(b"/ann/d/" + one for one in await names(rig.client, b"/ann/d") if b"4711" in one)
    await erase(rig, rig.client, PlanErasure(paths, "case-1"))
    assert shards_with(b"NAME-4711") == shards_with(b"TEXT-4711") == set()
    assert len((await bob.good("GET", f"files/{file}/comments"))["comments"]) == 1
    assert len((await bob.good("GET", "notices"))["notices"]) == 1
    assert await events.names() == ["other"]
    assert (await bob.ask("PUT", "/dav/Shared with me/NAME-other.docx", b"x")).status == 423


@case((erasures._unplaced, "if not unplaced:", "if True:"))
async def test_a_removed_volume_is_named_and_erased_in_its_shard(rig: Rig):
    for root in rig.roots[:2]:
        await put(rig.client, root, b"file")
    await discard(rig.client, rig.roots[1], b"file")
    await volumes.remove(rig, b"/v/1")
    report = await erase(rig, rig.client, PlanErasure((b"/v/0/file",), "case-1"))
    hint = report.places[-1]
    assert (hint.place, "`dfs erase --shard 1` takes /1-" in hint.text) == (Place.UNTRACEABLE, True)
    narrow = (await rig.command()).client
    narrow.narrow(1)
    await erase(rig, narrow, PlanErasure((hint.text.split()[-1].encode(),), "case-1"))
    can = TrashCan(await narrow.client_in(1), ROOT)
    assert [one async for one in can.below(b"/", recursive=True)] == []
    report = await erasures.report(rig.client, "case-1", with_files=True)
    assert (report.amount.files, "--shard" in str(report.places)) == (2, False)
