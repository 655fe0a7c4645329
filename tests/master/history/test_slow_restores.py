"""A restore reports what it has done, however long a page takes."""

import pytest

from dfs.client.restore import Restore
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, SetAttributes, Unlink
from master.history.restores import Restores
from tests.gateway.web.site import ANN, on_site


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_page_that_outlasts_a_request_keeps_its_counts(tmp_path, monkeypatch, is_silent):
    if is_silent:  # as a leader whose process stalls
        monkeypatch.setattr("master.history.restores.at_work", lambda clock, request, work: work)

    async def work(site):
        async def slowly(self, wanted, commit=Restores.commit):
            answers = await commit(self, wanted)
            await site.scene.clock.sleep(5 * len(wanted))
            return answers

        folder = int(await site.folder(ANN, "/ann/d"))
        await site.put(ANN, "/ann/d/f", b"text")
        emptied = int(await site.put(ANN, "/ann/d/g", b"text"))
        await site.scene.clock.sleep(5)
        since_ns = site.mount.now_ns() - 10**9
        await site.mount.perform(Unlink(folder, b"f", ROOT, keep=Keep.ALONE))
        await site.mount.perform(SetAttributes(emptied, ROOT, size_bytes=0))
        monkeypatch.setattr(Restores, "commit", slowly)
        report = await Restore(site.mount, ROOT).since(b"/ann/d", since_ns)
        assert (report.names, report.reverted) == (1, 1)

    on_site(tmp_path, work, masters=1)
