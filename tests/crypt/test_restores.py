"""`trash restore --since` treats locks and journals in an encrypted folder as in a plain one."""

from functools import partial

import pytest

from dfs.cli.files.restore import _hint_for, _reason
from dfs.client.restore import Restore
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, SetAttributes, SetXattr, Unlink
from dfs.remote.crypt.contents import stored_size
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import MARK
from master.history import restore_names, restore_steps
from tests.gateway.web.site import ANN, on_site

NAMES = Key(bytes(32)).names
OLD = b"letter", b"x.pid", b"a.db", b"a.db-wal", b"b.db", b"b.db-wal", b"c.db", b"c.db-wal"
EMPTIED = b"emptied", b"emptied-journal"


@pytest.mark.parametrize(("has_key", "page"), [(True, 256), (True, 2), (False, 256)])
def test_a_stale_journal_stays_in_the_trash(tmp_path, monkeypatch, has_key, page):
    monkeypatch.setattr(restore_steps, "AT_ONCE", page)

    async def work(site):
        client, clock = site.mount, site.scene.clock
        top = int(await site.folder(ANN, "/hr"))
        await client.perform(SetXattr(top, MARK, b"gocryptfs", 0, ROOT))

        async def put(name):
            return int(await site.put(ANN, f"/hr/{NAMES.encrypt(name).decode()}", b"data"))

        inodes = {name: await put(name) for name in OLD + EMPTIED}
        await clock.sleep(5)
        since_ns = client.now_ns()
        await clock.sleep(1)
        await put(b"live-journal")
        await client.commit()
        for name in (*OLD, b"live-journal"):
            await client.perform(Unlink(top, NAMES.encrypt(name), ROOT, keep=int(Keep.ALONE)))
        for name in EMPTIED:
            await client.perform(SetAttributes(inodes[name], ROOT, size_bytes=0))
        await client.commit()

        explain = partial(_hint_for, NAMES) if has_key else None
        report = await Restore(client, ROOT, explain=explain).since(b"/hr", since_ns)
        entries = Files(client.shared.env, client, ROOT).listed(top)
        back = {NAMES.decrypt(one.name) async for one in entries if one.attributes.size_bytes}
        assert back == {*OLD, *EMPTIED} - ({b"x.pid", b"emptied-journal"} if has_key else set())
        assert report.passed == {b"/hr/" + NAMES.encrypt(b"live-journal")}
        assert list(report.missing) == [b"/hr/" + NAMES.encrypt(b"x.pid")] * has_key

    on_site(tmp_path, work, masters=1)


@pytest.mark.long_except("in use")
@pytest.mark.parametrize("case", ["in use", "removed later", "removed with its logs", "crowded"])
def test_without_the_key_no_old_log_rolls_a_database_back(tmp_path, monkeypatch, case):
    sizes = {b"db": 8192, b"db-wal": 32 + 4120, b"db-journal": 512 + 4104, b"letter": 1001}
    if case == "crowded":
        monkeypatch.setattr(restore_names, "NEIGHBOURS_MAX", 2)

    async def work(site):
        client, clock, inodes = site.mount, site.scene.clock, {}
        top = int(await site.folder(ANN, "/hr"))
        await client.perform(SetXattr(top, MARK, b"gocryptfs", 0, ROOT))
        for name, size in sizes.items():
            path = f"/hr/{NAMES.encrypt(name).decode()}"
            inodes[name] = int(await site.put(ANN, path, b"x" * stored_size(size)))
        await clock.sleep(5)
        since_ns = client.now_ns()
        await clock.sleep(1)
        if is_stale := case != "removed with its logs":
            await client.perform(SetAttributes(inodes[b"db"], ROOT, mtime_ns=client.now_ns()))
        await client.perform(SetAttributes(inodes[b"db-journal"], ROOT, size_bytes=0))
        for name in [b"db-wal", b"letter"] + [b"db"] * ("removed" in case):
            await client.perform(Unlink(top, NAMES.encrypt(name), ROOT, keep=int(Keep.ALONE)))
        await client.commit()

        report = await Restore(client, ROOT).since(b"/hr", since_ns)
        entries = Files(client.shared.env, client, ROOT).listed(top)
        back = {NAMES.decrypt(one.name) async for one in entries if one.attributes.size_bytes}
        left = {NAMES.decrypt(path.removeprefix(b"/hr/")) for path in report.missing}
        in_doubt = {b"db-wal", b"db-journal"} if is_stale else set()
        if case == "removed later":  # a crash during a checkpoint looks the same
            in_doubt.add(b"db")
        assert left == sizes.keys() - back == in_doubt
        assert all("crypt://" in _reason(one) for one in report.missing.values())

    on_site(tmp_path, work, masters=1)
