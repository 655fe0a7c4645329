"""What links, leavers and erasures leave reachable."""

import errno
import io
import zipfile

from dfs.admin.quota_trees import set_quota
from dfs.client import erasure
from dfs.client.disk_cache import updater
from dfs.client.trash import TrashCan
from dfs.gateway.common.encrypted_folders import MARK
from dfs.gateway.identity import handover
from dfs.gateway.web.admin.frame import Root
from dfs.messages.common import ROOT
from dfs.messages.erasure import PlanErasure
from dfs.messages.operations import SetXattr
from tests.access.rig import simulated
from tests.erasure.rig import play
from tests.gateway.web.site import ANN, BOB, EVE
from tests.support.sim_disk_cache import cached


@simulated
async def test_a_link_leaves_out_an_encrypted_folder_below_it(rig):
    top = await rig.site.folder(ANN, "/ann/top")
    vault = await rig.site.folder(ANN, "/ann/top/vault")
    for name in ("plain", "vault/gocryptfs.conf"):
        await rig.site.put(ANN, f"/ann/top/{name}", b"x")
    await rig.client.perform(SetXattr(int(vault), MARK, b"1", 0, ROOT))
    ann, visitor = await rig.site.user(ANN), rig.site.stranger()
    (made,) = (await ann.good("POST", f"files/{top}/share", {"link": {}}))["shares"]
    link = f"/s/{made['url'].partition('/s/')[2]}"
    packed = zipfile.ZipFile(io.BytesIO((await visitor.ask("GET", f"{link}?download")).data))
    assert [name for name in packed.namelist() if "plain" in name or "conf" in name] == [
        "top/plain"
    ]
    assert (await visitor.ask("GET", f"{link}/vault/gocryptfs.conf?download")).status == 404
    assert b"vault" not in (await visitor.ask("GET", link)).data


@simulated
async def test_files_go_on_when_their_heir_leaves_too(rig):
    file, people = await rig.site.put(ANN, "/ann/k", b"x", 0o600), rig.site.gateways[0].parts.people
    for leaver, heir in (ANN, BOB), (BOB, EVE):
        found = await handover.find_leaver(people.registry, leaver.name)
        await handover.hand_over(people, found, await people.accounts.find(heir.uid))
    assert (await (await rig.site.user(EVE)).ask("GET", f"files/{file}/download")).data == b"x"
    assert await handover.warnings_after_leaving(people.registry) == []
    await people.disable(EVE.uid)
    assert len(await handover.warnings_after_leaving(people.registry)) == 2


def test_an_erasure_lists_a_version_that_was_restored_elsewhere(tmp_path):
    async def scene(s):
        await s.write(b"/case", b"first")
        await s.remove(b"/case", to_trash=True)
        await s.write(b"/case", b"second")
        can = TrashCan(s.client, ROOT)
        await can.bring_back((await can.versions(b"/case"))[0], await can.place_of(b"/elsewhere"))
        assert [one.path for one in (await s.plan(b"/case")).kept] == [b"/elsewhere"]

    play(tmp_path, scene, chunkservers=1)


def test_an_erasure_does_not_wait_for_a_cache_of_another_user(tmp_path, monkeypatch, expected_logs):
    def refuse(*_):
        raise PermissionError(errno.EACCES, "it belongs to another user")

    async def scene(s):
        await s.write(b"/case")
        async with cached(s.cluster) as reader:
            await reader.known()
            await s.erase(b"/case")
            assert "another user" in reader.shared.disk_cache.updater.problem

    expected_logs("another user")
    monkeypatch.setattr(updater, "CacheFile", refuse)
    play(tmp_path, scene, chunkservers=1)


@simulated
async def test_a_full_quota_on_the_root_holds_up_no_erasure(rig):
    ann, id = await rig.site.user(ANN), await rig.site.put(ANN, "/ann/case", b"x")
    for one in (id, await rig.site.put(ANN, "/ann/other")):
        await ann.good("POST", f"files/{one}/share", {"link": {}})
    await set_quota(Root(rig.client), b"/", 1, 1)
    asked = PlanErasure((b"/ann/case",), "case")
    await erasure.begin(rig.client, asked, await erasure.plan(rig.client, asked), is_urgent=True)
    await rig.age()
    assert not await rig.reaches(ANN, "/ann/case")
    assert len((await ann.good("GET", "shares"))["given"]) == 1
