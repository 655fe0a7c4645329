"""Removed text leaves the files of both engines, and all other text stays."""

from pathlib import Path

import pytest
import trio

from dfs.errors import Failure
from dfs.gateway.search import embedded
from dfs.gateway.search.engine import Document, Query
from dfs.gateway.search.open_search import OpenSearch
from dfs.gateway.search.purging import Purger
from dfs.gateway.search.words import Term
from dfs.net.http import json_client
from dfs.runtime.real import RealEnv
from tests.support.documents import words_on_disk
from tests.waiting import until

SECRETS = ["q7zk2vw9xj4m", "h3nc6dfs1gu8", "b5ty0plr8eo2"]  # they do not compress


def document(inode, text, label="p1"):
    return Document(inode, text, f"a {label}", "nam", f"common {text}", inode, long_text=text)


def hits(engine, word):
    query = Query("text", [Term((word,))], [], [[["a"]]], None, 0, 100)
    return [inode for inode, _ in engine.search(query)]


def test_a_purge_erases_only_what_was_removed(engine, request, tmp_path, monkeypatch):
    monkeypatch.setattr(embedded, "PURGE_STEP_DOCUMENTS", 7)
    directory = tmp_path
    if isinstance(engine, OpenSearch):
        _, stats = json_client.ask(
            "GET", f"{request.getfixturevalue('opensearch')}/_nodes/stats/fs"
        )
        [node] = stats["nodes"].values()
        directory = Path(node["fs"]["data"][0]["path"])
    engine.open()
    engine.change([], [], [document(inode, "first") for inode in range(60, 70)])
    doomed = [document(1, SECRETS[0]), document(2, SECRETS[1]), document(3, SECRETS[2], "p2")]
    engine.change([], [], [*doomed, *(document(inode, "other") for inode in range(4, 60))])
    assert words_on_disk(directory, SECRETS) == SECRETS
    engine.change(["p2"], [1], [document(2, "new")])
    engine.open()  # as after a restart
    steps = engine.purge()
    next(steps, None)
    engine.change([], [59], [document(58, "new")])
    list(steps)

    def is_erased():
        list(engine.purge())
        return not words_on_disk(directory, SECRETS)

    until(is_erased, 170)
    assert hits(engine, "common") == [n for n in range(69, 1, -1) if n not in (3, 59)]
    assert hits(engine, "new") == [58, 2]
    assert (engine.long_text(4), engine.long_text(3), engine.count()) == ("other", "", 66)


@pytest.mark.long(needs="OpenSearch")
@pytest.mark.timeout(400)
def test_batches_fit_the_limit_of_opensearch(opensearch):
    engine = OpenSearch(f"{opensearch}/large")
    engine.open()
    sizes = [200_000] * 6 + [1_500_000]
    new = [document(at, "東 " * size)._replace(stored="") for at, size in enumerate(sizes, 1)]
    engine.change([], [], new)
    assert len(hits(engine, "東")) == len(sizes)


def test_a_purge_that_fails_is_reported(tmp_path, expected_logs):
    expected_logs("removed text stays in the index", required=True)
    engine = embedded.Embedded(str(tmp_path))
    engine.open()
    engine.change([], [], [document(1, SECRETS[0]), document(2, "other")])
    engine.change([], [1], [])
    (tmp_path / "meta.json").write_text("damaged")
    purger = Purger(RealEnv("search"), engine)
    with pytest.raises(Failure):
        trio.run(purger.step)
    assert "removed text stays" in purger.problem
