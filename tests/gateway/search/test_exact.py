"""Exact search through a gateway: with both engines, and by walking."""

import json
import struct
import tarfile
from pathlib import Path

import pytest
import tantivy
from hypothesis import given
from hypothesis import strategies as st

from dfs.errors import Failure
from dfs.gateway.s3.store.cipher import CUSTOMER, OURS
from dfs.gateway.search import finding, service
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.search.engine import Document, Engine, Query, Range
from dfs.gateway.search.open_search import OpenSearch
from dfs.gateway.search.tags import IGNORE, labels_of
from dfs.gateway.search.words import Term
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    MakeLink,
    RemoveDirectory,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.messages.search import Search
from dfs.net.http import json_client
from dfs.remote.crypt.marks import MARK
from dfs.rules.search_query import Condition
from tests.gateway.search.conftest import ONE_SERVER
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, on_site
from tests.support.documents import words_on_disk
from tests.support.searching import all_pages, find, rest, searching, start_process

RED = {"colour": "red"}
NOON_NS = 1_000_036_800 * 10**9
NOON = "2001-09-09T12:00:00"


@pytest.fixture(autouse=True)
def _killed(expected_logs) -> None:
    expected_logs("search.*: session not closed|is silent")


def embedded(directory: Path) -> Embedded:
    directory.mkdir()
    return Embedded(str(directory))


async def set_record(site: Site, inode: int, **record) -> None:
    await site.mount.perform(SetXattr(inode, b"trusted.s3", json.dumps(record).encode(), 0, ROOT))


async def put(site: Site, path: str, tags=RED, data=b"", mode=0o644, owner=ANN, **record) -> int:
    inode = int(await site.put(owner, path, data, mode))
    await set_record(site, inode, tags=tags, **record)
    return inode


async def walking_and_indexed(site: Site, engine: Engine, monkeypatch, check) -> None:
    await check()
    await start_process(site, engine)
    monkeypatch.setattr(finding, "FOLDERS_MAX", 0)  # no walk can stand in for the index
    await rest(site)
    await check()


@given(st.text("a=\\\n"), st.none() | st.text("a=\\\n"))
def test_any_condition_can_be_written(key, value):
    condition = Condition(key.encode(), None if value is None else value.encode())
    assert Condition.parse(condition.text()) == condition


def test_exact_means_exact(tmp_path: Path, engine: Engine, monkeypatch) -> None:
    values = ["red", "Red", "red ", "red wine", "r*", "", "é", "e\u0301", "e", "a=b", "+&%20", "東"]
    values += ["x" * 3000, "x" * 3000 + "y"]
    cases = [({"tag": f"k={value}"}, [f"v{at:02}"]) for at, value in enumerate(values)]
    cases += [
        ({"tag": "k"}, [f"v{at:02}" for at in range(len(values))]),
        ({"tag": "K"}, []),
        ({"meta": "k"}, []),
        ({"tag": r"k\=a=b"}, ["two"]),
        ({"tag": [r"k\=a", "colour=red"]}, ["two"]),
        ({"tag": ["k=red", "k=Red"]}, []),
        ({"tag": "colour=red"}, [OURS, CUSTOMER, "two"]),
        ({"meta": "Camera=Leica"}, [OURS, "two"]),
        ({"meta": "camera=leica"}, []),
        ({"meta": b"Raw=\xff\0"}, ["s10"]),
        ({"meta": b"Raw=\xfe\0"}, []),
        ({"meta": "raw"}, []),
        ({"min_size": 10}, ["s10", "s11"]),
        ({"min_size": 9, "max_size": 10}, ["s10", "s9"]),
        ({"max_size": 0, "kind": "folder"}, []),
        ({"kind": "folder"}, ["encrypted"]),
        ({"before": NOON}, ["s9"]),
        ({"before": NOON, "since": NOON}, []),
        ({"since": NOON, "before": f"{NOON}.000001Z"}, ["s10"]),
        ({"since": "0001-01-01", "before": "9999-01-01", "owner": "bob"}, ["s10", "s11", "s9"]),
        ({"owner": BOB.uid, "min_size": 11}, ["s11"]),
        ({"owner": 0}, []),
    ]

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for at, value in enumerate(values):
            await put(site, f"/ann/v{at:02}", {"k": value})
        await put(site, "/ann/two", RED | {"k=a": "b"}, b"walrus", meta={"camera": "Leica"})
        for kind in (OURS, CUSTOMER):
            sealed = {"kind": kind, "begin": "d2FscnVz"}
            await put(site, f"/ann/{kind}", RED, b"walrus", meta={"camera": "Leica"}, sealed=sealed)
        for size in (9, 11, 10):
            inode = int(await site.put(BOB, f"/ann/s{size}", b"walrus".ljust(size)))
            mtime_ns = NOON_NS + (size - 10) * 1000
            await site.mount.perform(SetAttributes(inode, ROOT, mtime_ns=mtime_ns))
        await site.mount.perform(SetXattr(inode, b"user.Raw", b"\xff\0", 0, ROOT))
        for name, mark in (("ignored", IGNORE), ("encrypted", MARK)):
            folder = int(await site.folder(ANN, f"/ann/{name}"))
            await site.mount.perform(SetXattr(folder, mark, b"1", 0, ROOT))
            await put(site, f"/ann/{name}/{'inside'.ljust(22, 'A')}")  # it looks encrypted

        async def check() -> None:
            for query, names in cases:
                assert await all_pages(ann, limit=5, **query) == names, query

        await walking_and_indexed(site, engine, monkeypatch, check)
        page = await ann.good("GET", find(q="walrus", tag="colour=red"))
        assert [one["file_name"] for one in page["files"]] == ["two"]
        assert list(page["snippets"].values()) == ["walrus"]
        assert await all_pages(ann, q="ustom", tag="colour") == [CUSTOMER]
        site.scene.world.crash("search")

    on_site(tmp_path, work)


def test_tags_need_the_right_to_read(tmp_path: Path, engine: Engine, monkeypatch) -> None:
    async def work(site: Site) -> None:
        ann, eve, guest = [await site.user(one) for one in (ANN, EVE, GUEST)]
        top = await site.folder(ANN, "/common")
        await put(site, "/common/open")
        closed = await put(site, "/common/closed", data=b"123", mode=0o600)
        await site.folder(ANN, "/common/unlisted", 0o711)
        await put(site, "/common/unlisted/unseen")
        await site.folder(ANN, "/common/unlisted/inner")
        await put(site, "/common/unlisted/inner/deep")
        linked = await put(site, "/ann/secret-name")
        await site.mount.perform(MakeLink(linked, int(top), b"linked", ROOT))
        lent = await site.folder(ANN, "/ann/lent", 0o700)
        await put(site, "/ann/lent/offer", mode=0o600)
        await put(site, "/ann/lent/foreign", mode=0o600, owner=BOB)
        for id in (lent, closed):
            await ann.good("POST", f"files/{id}/share", {"users": ["guest"]})
        limited = await site.user(ANN, directory=int(lent))

        async def check() -> None:
            assert await all_pages(eve, under=top, tag="colour") == ["deep", "linked", "open"]
            assert await all_pages(eve, under=top, min_size=3) == ["closed"]  # as in a listing
            assert await all_pages(eve, under=top, min_size=3, tag="colour") == []
            assert await all_pages(guest, tag="colour=red", limit=1) == ["closed", "offer"]
            assert await all_pages(limited, tag="colour") == ["offer"]
            assert await all_pages(guest, owner="unknown") == []
            assert (await eve.ask("GET", find(under=lent))).status == 404

        await walking_and_indexed(site, engine, monkeypatch, check)
        site.scene.world.crash("search")

    on_site(tmp_path, work)


def test_unreadable_hits_change_no_page(tmp_path: Path, engine: Engine, monkeypatch) -> None:
    monkeypatch.setattr(service, "LIMIT_MAX", 4)
    monkeypatch.setattr(service, "WINDOW", 8)
    rules = (1, 6, -1), (2, 0, EVE.uid), (4, 4, -1), (0x10, 4, -1), (0x20, 4, -1)
    not_for_eve = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *one) for one in rules)

    async def work(site: Site) -> None:
        eve, top = await site.user(EVE), await site.folder(ANN, "/common")
        await site.folder(ANN, "/common/closed", 0o700)
        own, hidden = [], []
        for number in range(40):
            if number % 20 == 0:
                own.append(await put(site, f"/common/own-{number}"))
            hidden.append(await put(site, f"/common/closed/{number}"))
            denied = await put(site, f"/common/{number}")
            await site.mount.perform(
                SetXattr(denied, b"system.posix_acl_access", not_for_eve, 0, ROOT)
            )
        await rest(site)
        query = {"under": top, "tag": "colour=red", "limit": 1}
        first = await eve.good("GET", find(**query))
        last = await eve.good("GET", find(**query, cursor=first["next_cursor"]))
        assert [int(one["file_id"]) for one in first["files"] + last["files"]] == own
        assert first["next_cursor"].startswith(f"s1.{own[0]:x}.")
        assert last["next_cursor"] is None
        assert not any(map(eve.gateway.parts.client.known_attributes, hidden))  # nor cost a check

    searching(tmp_path, engine, work)


def test_changes_count_at_once_against_a_hit_and_soon_for_it(
    tmp_path: Path, engine: Engine
) -> None:
    async def work(site: Site) -> None:
        ann, top = await site.user(ANN), int(await site.folder(ANN, "/ann/d"))
        inner = int(await site.folder(ANN, "/ann/d/inner"))
        names = "retagged", "given", "grown", "closed", "renamed", "linked", "inner/removed"
        inodes = {name: await put(site, f"/ann/d/{name}") for name in names}
        await rest(site)
        query = {"tag": "colour=red", "owner": "ann", "max_size": 0}
        assert len(await all_pages(ann, **query)) == len(names)
        await set_record(site, inodes["retagged"], tags={"colour": "blue"})
        await site.put(ANN, "/ann/d/grown", b"more")
        for operation in (
            SetAttributes(inodes["given"], ROOT, uid=BOB.uid),
            SetAttributes(inodes["closed"], ROOT, mode=0),
            Rename(top, b"renamed", top, b"new", 0, ROOT),
            Unlink(inner, b"removed", ROOT),
            RemoveDirectory(top, b"inner", ROOT),
        ):
            await site.mount.perform(operation)
        assert await all_pages(ann, **query) == ["linked", "new"]
        other = int(await site.folder(ANN, "/ann/other"))
        await site.mount.perform(MakeLink(inodes["linked"], other, b"second.jpg", ROOT))
        await rest(site)
        assert len(await all_pages(ann, **query)) == 2
        assert await all_pages(ann, **query, under=other, kind="image") == ["second.jpg"]
        assert await all_pages(ann, **query, q="new") == ["new"]
        assert await all_pages(ann, tag="colour=blue") == ["retagged"]
        assert await all_pages(ann, owner="bob") == ["given"]
        assert await all_pages(ann, min_size=4) == ["grown"]

    searching(tmp_path, engine, work)


@pytest.mark.three_masters
def test_pages_go_on_over_changes_and_failovers(tmp_path: Path, engine: Engine) -> None:
    async def work(site: Site) -> None:
        users, world = [await site.user(ANN, at) for at in range(2)], site.scene.world
        await start_process(site, embedded(tmp_path / "second"), "search2")
        inodes = []
        for number in range(80):  # the word is in names and in contents
            name, data = (f"xwalrus{number}", b"") if number % 2 else (number, b"walrus")
            inodes.append(await put(site, f"/ann/{name}", data=data))
            await site.mount.perform(SetAttributes(inodes[-1], ROOT, mtime_ns=NOON_NS))
        await rest(site)
        query, seen = {"q": "walrus", "tag": "colour", "limit": 16}, []

        async def next_page() -> None:
            users.reverse()
            page = await users[0].good("GET", find(**query))
            seen.extend(int(one["file_id"]) for one in page["files"])
            query["cursor"] = page["next_cursor"]

        await next_page()
        await set_record(site, inodes[0], tags={})
        await site.mount.perform(SetAttributes(inodes[-1], ROOT, mtime_ns=2 * NOON_NS))
        await rest(site)
        await next_page()
        await site.scene.change_leader()
        await next_page()
        world.crash("search")
        await next_page()
        world.crash("search2")
        refused = await users[0].ask("GET", find(**query))
        assert (refused.status, "search process" in refused.json["message"]) == (503, True)
        world.restart("search")
        await next_page()
        assert (seen, query["cursor"]) == (sorted(inodes), None)

    searching(tmp_path, engine, work)


def test_an_engine_pages_beyond_ten_thousand(engine: Engine) -> None:
    inodes = [2**60 + number for number in range(10_500)]  # a float could not tell them apart
    engine.open()
    for part in (inodes[1::2], inodes[::2]):
        engine.change([], [], [Document(inode, "", "a") for inode in reversed(part)])
    seen, query = [0], Query("name", [], [], [[["a"]]], None, 0, 1000, by_inode=True)
    while page := engine.search(query._replace(ranges=[Range("inode", seen[-1] + 1)])):
        seen += (inode for inode, _ in page)
    assert seen[1:] == inodes


def test_bad_queries_and_cursors_are_explained(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, other = await site.user(ANN), await site.folder(ANN, "/ann/other")
        file = await put(site, "/ann/a")
        cursor = (await ann.good("GET", find(limit=1)))["next_cursor"]
        for target, status, text in (
            (find(tags="a=b"), 400, "no parameter 'tags'"),
            ("search?tag=a", 400, "no parameter 'tag'"),
            (find(tag="=b"), 400, "is empty"),
            (find(meta=""), 400, "is empty"),
            (find(tag=["a"] * 33), 400, "too many"),
            (find(tag="a" * 6001), 400, "too long"),
            (find(q="a " * 17), 400, "too many words"),
            (find(q="a" * 1001), 400, "too long"),
            (find(min_size=-1), 400, "no size"),
            (find(max_size=2**63), 400, "no size"),
            (find(min_size="2M", max_size="1M"), 400, "above the maximum"),
            (find(min_size=[1, 2]), 400, "more than once"),
            (find(before="soon"), 400, "no time"),
            (find(since="2020-01-02", before="2020-01-01"), 400, "later than"),
            (find(owner="nobody here"), 400, "no such owner"),
            (find(owner=""), 400, "no such owner"),
            (find(kind="fish"), 400, "no such kind"),
            (find(limit=0), 400, "below 1"),
            (find(under=file), 409, "no folder"),
            (find(cursor=cursor[:-1]), 400, "no cursor"),
            (find(cursor=cursor.replace("s1.", "s1.1")), 400, "damaged"),
            (find(cursor=cursor, tag="a"), 400, "another query"),
            (find(cursor=cursor, under=other), 410, "have changed"),
        ):
            answer = await ann.ask("GET", target)
            assert (answer.status, text in answer.json["message"]) == (status, True), answer

    on_site(tmp_path, work)


def test_a_process_without_exact_search_is_not_used(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(service.Service, "handlers", lambda self: {Search: self._search})

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        await put(site, "/ann/red")
        await put(site, "/ann/plain", {})
        await rest(site)
        assert await all_pages(ann, tag="colour") == ["red"]
        monkeypatch.setattr(finding, "FOLDERS_MAX", 1)
        refused = await ann.ask("GET", find(tag="colour"))
        assert (refused.status, "So large a folder" in refused.json["message"]) == (503, True)

    searching(tmp_path, embedded(tmp_path / "index"), work)


def test_an_index_that_is_behind_marks_all_later_pages(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, world = await site.user(ANN), site.scene.world
        for name in "ab":
            await put(site, f"/ann/{name}")
        await rest(site)
        world.crash("search")
        await put(site, "/ann/c")
        await site.scene.clock.sleep(12)
        world.restart("search")
        await site.scene.clock.sleep(1)
        first = await ann.good("GET", find(tag="colour", limit=1))
        await rest(site)
        last = await ann.good("GET", find(tag="colour", cursor=first["next_cursor"]))
        assert (first["complete"], last["complete"]) == (False, False)
        await site.scene.clock.sleep(12)
        assert await all_pages(ann, tag="colour") == ["a", "b", "c"]

    searching(tmp_path, embedded(tmp_path / "index"), work)


def old_index(directory: Path) -> Embedded:
    """Release 0.16.0 has indexed a file with the word q7zk2vw9xj4m."""
    engine = embedded(directory)
    with tarfile.open(Path(__file__).with_name("index-0.16.0.tar.gz")) as old:
        for member in old:
            (directory / member.name).write_bytes(old.extractfile(member).read())
    return engine


def test_an_old_index_is_rebuilt_and_removed_tags_leave_the_disk(tmp_path: Path) -> None:
    engine = old_index(index := tmp_path / "index")
    [label] = labels_of(tags=[(b"patient", b"h3nc6dfs1gu8")], metadata=[])
    secrets = ["q7zk2vw9xj4m", "h3nc6dfs1gu8", label[4:]]
    assert words_on_disk(index, secrets) == secrets[:1]

    async def work(site: Site) -> None:
        inode = await put(site, "/ann/a", {"patient": secrets[1]})
        await put(site, "/ann/stays", data=b"123")
        await start_process(site, engine)
        await rest(site)
        assert words_on_disk(index, secrets) == secrets[1:]
        await set_record(site, inode, tags={})
        for _ in range(3):
            await rest(site)
        assert words_on_disk(index, secrets) == []
        assert await all_pages(await site.user(ANN), q="stays", tag="colour", min_size=3) == [
            "stays"
        ]
        site.scene.world.crash("search")

    on_site(tmp_path, work)


def test_an_old_index_stays_while_its_process_runs(tmp_path: Path) -> None:
    engine = old_index(index := tmp_path / "index")
    with tantivy.Index.open(str(index)).writer(), pytest.raises(Failure, match="stop the other"):
        engine.open()
    assert tantivy.Index.open(str(index)).searcher().num_docs


@pytest.mark.long(needs="OpenSearch")
@pytest.mark.timeout(400)
@ONE_SERVER
def test_an_old_index_of_opensearch_is_begun_anew(opensearch: str) -> None:
    url, headers = f"{opensearch}/old", {"Content-Type": "application/json"}
    definition = b'{"mappings": {"_meta": {"format": "dfs-search-2"}}}'
    for path, body in (("", definition), ("/_doc/0?refresh=true", b'{"stored": "progress"}')):
        assert json_client.ask("PUT", url + path, body, headers, timeout_s=60)[0] < 300
    engine = OpenSearch(url)
    assert (engine.count(), engine.open(), engine.count()) == (1, "", 0)


def test_an_engine_searches_the_shares_of_many_givers(engine: Engine) -> None:
    """Each giver is a choice: some folders, and the labels of what that giver may read."""
    givers = range(1, 1201)
    engine.open()
    readable = [Document(n, "", f"p{n} u{n}", text="word", mtime_ns=n % 7) for n in givers]
    of_others = [Document(5000 + n, "", f"p{n} u{n + 1}", text="word") for n in givers]
    of_two = Document(9000, "", "p1 u1 p1200 u1200", text="word", mtime_ns=9)
    engine.change([], [], [*readable, *of_others, of_two])
    choices = [[[f"i{n}", f"p{n}"], ["a", f"u{n}", f"g{n}"]] for n in givers]
    query = Query("text", [Term(("word",))], [], choices, None, 0, 500)

    def all_pages(query: Query) -> list[int]:
        pages = (engine.search(query._replace(offset=offset)) for offset in (0, 500, 1000))
        return [inode for page in pages for inode, _ in page]

    assert all_pages(query._replace(by_inode=True)) == [*givers, 9000]
    first, *others = all_pages(query)
    assert (first, sorted(others)) == (9000, list(givers))
    assert [n % 7 for n in others] == sorted((n % 7 for n in givers), reverse=True)
