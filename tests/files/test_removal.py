"""The removal of a whole tree goes on after a refusal, and comes back from the trash as one."""

import errno

from dfs.client.restore import Restore
from dfs.files import removal
from dfs.files.user_files import Files
from dfs.files.walk import Item, Walk
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep
from tests.files.access_methods import session_of, stat
from tests.gateway.web.site import ANN, BOB, on_site


def test_what_can_be_removed_goes_in_batches_and_returns(tmp_path, monkeypatch):
    monkeypatch.setattr(removal, "DIRECTORIES_MAX", 2)

    async def work(site):
        session = session_of(site, ANN)
        files, failures = Files(session.env, session.client, session.caller), []
        root = files.as_user(ROOT)
        for path in ("t", "t/a", "t/a/b", "t/closed", "t/d", "t/e"):
            owner = BOB if path == "t/closed" else ANN
            inode = int(await site.folder(ANN, f"/ann/{path}", 0o700))
            await site.put(ANN, f"/ann/{path}/file", b"x")
            await root.give(inode, owner.uid, owner.uid)
        top = Item((await stat(site, "/ann")).inode, b"t", await stat(site, "/ann/t"))

        async def paths():
            walk = Walk(root, top.attributes, hidden="include", vanished="raise", junctions="enter")
            return [walk.path async for _ in walk]

        before = await paths()
        await removal.Removal(root, Keep.BY_AGE, fail=failures.append, at_once=4).run(top, b"t")
        await root.commit()
        assert (await Restore(session.client, ROOT).path(b"/ann/t")).names == len(before) + 1
        assert (await paths(), failures) == (before, [])

        await removal.Removal(files, Keep.BY_AGE, fail=failures.append, at_once=4).run(top, b"t")
        assert await paths() == [b"closed", b"closed/file"]
        assert [one.errno for one in failures] == [errno.EACCES, errno.ENOTEMPTY, errno.ENOTEMPTY]
        assert failures[0].message.startswith("t/closed: ")

    on_site(tmp_path, work, masters=1)
