"""The audit trail, simulated: each change once, whose it is, and what tampering shows."""

import csv
import gzip
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
import trio

from dfs.admin.health.assessment import judge
from dfs.client import Client
from dfs.client.masters.direct_queries import ask_all
from dfs.errors import Failure
from dfs.files.audit import reading
from dfs.files.audit.files import FOLDER, TrailFiles
from dfs.files.audit.records import Record
from dfs.files.user_files import Files
from dfs.messages.audit import AuditSettings, GetAudit
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import MakeDirectory, MakeLink, RemoveDirectory, Rename, SetAttributes
from master.history import audit as service
from master.state.activity import audit as queue
from tests.client.scene import Scene, play
from tests.gateway.web.site import ANN, BOB, EVE, Site, on_site
from tests.support.audit_trail import records, turn_on


async def change(client: Client, uid: int, top: int, chance: Random) -> list[tuple]:
    """Make, rename and remove directories. Returns the records that this must leave."""
    caller, done = Credentials(uid, uid), []
    for number in range(60):
        name, path = b"%d" % number, f"/{uid}/{number}"
        await client.perform(MakeDirectory(top, name, 0o755, caller))
        done.append(("mkdir", path, ""))
        with suppress(Failure):  # what is refused leaves no record
            await client.perform(MakeDirectory(top, name, 0o755, caller))
        if chance.random() < 0.5:
            await client.perform(Rename(top, name, top, name + b"x", 0, caller))
            await client.perform(RemoveDirectory(top, name + b"x", caller))
            done += ("rename", path, f"{path}x"), ("rmdir", f"{path}x", "")
        await client.commit()
        await client.shared.env.clock.sleep(chance.uniform(0, 0.5))
    return done


@pytest.mark.seeds(1)
def test_failovers_neither_drop_nor_double_a_record(
    tmp_path: Path, monkeypatch, expected_logs, seed: int
) -> None:
    expected_logs("is silent|session not closed|during the handshake|not heard of|heartbeat to")
    chance, expected, write, scenes, deaths = Random(seed), {}, TrailFiles.write, [], []
    monkeypatch.setattr(service, "FILE_RECORDS", 20)

    def kill_leader() -> None:
        deaths.append(leader := scenes[0].cluster.leader())
        if leader:
            scenes[0].world.crash_at_step(leader, chance.randint(1, 40))

    async def dying(files: TrailFiles, *arguments):
        """The leader dies while it writes a file, or just after that."""
        moment = chance.choice(("before", "after", "", "")) if len(deaths) < 6 else ""
        if moment == "before":
            kill_leader()
        written = await write(files, *arguments)
        if moment == "after":
            kill_leader()
        return written

    async def main(scene: Scene) -> None:
        scenes.append(scene)
        await scene.clock.sleep(4.5)

        async def user(uid: int, top: int) -> None:
            async with scene.mount(f"mount-{uid}") as client:
                expected[uid] = await change(client, uid, top, chance)

        async def restarting() -> None:
            while True:
                await scene.clock.sleep(0.5)
                scene.restart([one for one in scene.masters if not scene.world.is_alive(one)])

        async with scene.mount("root") as root, trio.open_nursery() as around:
            tops = {
                uid: await root.perform(MakeDirectory(1, b"%d" % uid, 0o777, ROOT))
                for uid in (7, 8, 9)
            }
            await turn_on(root)
            around.start_soon(restarting)
            async with trio.open_nursery() as nursery:
                for uid, top in tops.items():
                    nursery.start_soon(user, uid, top.inode)
                await scene.clock.sleep(chance.uniform(0, 5))
                kill_leader()
            deaths.extend([""] * 6)
            await scene.clock.sleep(30)
            for uid in tops:
                assert [
                    (one.action, one.path, one.to) for one in await records(root, uid=uid)
                ] == expected[uid]
            verdict = await reading.verify(root)
            assert (verdict.problems, verdict.records) == ([], sum(map(len, expected.values())))
            assert len(verdict.digests) > 10
            around.cancel_scope.cancel()

    monkeypatch.setattr(TrailFiles, "write", dying)
    play(tmp_path, main, seed=seed)


def test_a_gateways_records_name_the_person_and_the_address(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, eve = await site.user(ANN), await site.user(BOB, 1), await site.user(EVE)
        bob.address, folder = "10.0.0.9", await site.folder(ANN, "/ann/plans")
        await turn_on(site.mount, folders=(int(folder),), reads=True)
        await ann.good("POST", f"files/{folder}/share", {"users": ["bob"], "permission": "edit"})
        await ann.good("PUT", "content/ann/elsewhere", b"x")
        await bob.good("PUT", f"files/{folder}/children/a%0A%7B%FF", b"x" * 100_000)
        file = await bob.good("PUT", f"files/{folder}/children/b", b"one")
        assert (await bob.ask("GET", f"files/{file['file_id']}/download")).data == b"one"
        kept = await bob.good("DELETE", f"files/{file['file_id']}")
        await bob.good("POST", f"kept/{kept['kept_id']}/restore")
        await ann.good("PATCH", f"files/{folder}", {"file_name": "old"})
        await site.mount.perform(SetAttributes(int(file["file_id"]), ROOT, mode=0o600))
        await site.mount.commit()
        assert (await eve.ask("PUT", "content/x", b"x")).status == 403
        found = await records(site.mount)
        assert [(one.uid, one.action, one.path, one.address) for one in found] == [
            (ANN.uid, "share", "/ann/plans", "127.0.0.1"),
            (BOB.uid, "save", "/ann/plans/a\n{\\xff", "10.0.0.9"),
            *(
                (BOB.uid, action, "/ann/plans/b", "10.0.0.9")
                for action in ("save", "read", "delete", "restore")
            ),
            (ANN.uid, "rename", "/ann/plans", "127.0.0.1"),
            (0, "chmod", "/ann/old/b", ""),
            (EVE.uid, "refused", "", "127.0.0.1"),
        ]
        assert (found[2].as_uid, found[-2].via) == (ANN.uid, "mount")
        assert [one.action for one in await records(site.mount, path="/ann/old/b")] == [
            "rename",
            "chmod",
        ]

    on_site(tmp_path, work)


def test_verifying_finds_edits_removals_and_gaps(tmp_path: Path, monkeypatch) -> None:
    async def work(site: Site) -> None:
        client, files = site.mount, Files(site.mount.shared.env, site.mount, ROOT)
        await turn_on(client)
        for number in range(3):
            await site.folder(ANN, f"/{number}")
            assert (await reading.verify(client)).problems == []
        folder, entries = await files.descend(1, FOLDER), await TrailFiles(client).entries()
        for entry in entries:
            await files.give_name(folder, entry.name, folder, b"away")
            assert "missing" in (await reading.verify(client)).problems[0]
            edited = gzip.decompress(await files.read_all(entry.inode)).replace(b"mkdir", b"rmdir")
            await site.put(ANN, f"/.dfs-s3/audit/{entry.name.decode()}", gzip.compress(edited))
            assert "was changed" in (await reading.verify(client)).problems[0]
            await files.give_name(folder, b"away", folder, entry.name)

        monkeypatch.setattr(queue, "QUEUE_MAX", 3)
        for number in range(3, 8):
            await site.folder(ANN, f"/{number}")
        await client.commit()
        health = judge(await ask_all(client.shared.env, client.shared.config, 3))
        assert [one.code for one in health.problems] == ["AUDIT_BEHIND"]
        await reading.verify(client)
        assert (await reading.verify(client)).problems == [
            "record 10: 7 records are missing: the queue was full"
        ]

    on_site(tmp_path, work)


def test_old_records_go_and_the_rest_still_verifies(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        client = site.mount
        await turn_on(client)
        for number in range(2):
            await site.folder(ANN, f"/{number}")
            await reading.verify(client)
        first = (await TrailFiles(client).entries())[0]
        await client.perform(
            SetAttributes(first.inode, ROOT, mtime_ns=first.mtime_ns - 2 * 86_400 * 10**9)
        )
        await turn_on(client, keep_days=1)
        assert {one.path for one in await records(client)} == {"/1"}
        assert (await reading.verify(client)).problems == []
        await client.cluster_call(AuditSettings(False))
        await site.folder(ANN, "/2")
        assert (await client.cluster_call(GetAudit())).last == 4
        assert (await reading.verify(client)).problems == []  # waits for the last record

    on_site(tmp_path, work)


def test_no_text_becomes_a_formula_or_another_row() -> None:
    record = Record(
        1, 0, -1, "token", '/a"\n=b', detail=" =cmd|' /C calc'!A0", address="\t@x", via="-1"
    )
    [row] = csv.reader(reading.as_csv(record, "+user").splitlines())
    assert not any(cell.lstrip()[:1] in ("=", "+", "-", "@", "\t") for cell in row if cell != "-1")
    assert (len(row), row[8]) == (9, "'-1")


def test_neither_hidden_links_nor_depth_hide_a_change(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        client, file = site.mount, int(await site.put(ANN, "/ann/a", b"text"))
        await turn_on(client)
        for number in range(queue.NAMES_TRIED):
            await client.perform(MakeLink(file, 1, b".dfs-s3-%d" % number, ROOT))
        await client.perform(SetAttributes(file, ROOT, mode=0o600))
        folder = 1
        for _ in range(30):
            folder = (await client.perform(MakeDirectory(folder, b"\xff" * 255, 0o755, ROOT))).inode
        await client.commit()
        found = await records(client, uid=0)
        assert [one.action for one in found[-31:]] == ["chmod"] + ["mkdir"] * 30
        assert len(found[-1].path) == 4097

    on_site(tmp_path, work)
