"""News, search and previews."""

import io
from pathlib import Path
from typing import Any

import msgspec
import pytest
import trio
from PIL import Image

from dfs.gateway.web.api.previews import DOCUMENT_MAX_BYTES
from dfs.gateway.web.previews.markdown import elements_of
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.images import HEIC


def names(delta: Any) -> list[str]:
    return sorted({change["file_name"] for change in delta["changes"]})


async def told(user: User, cursor: str, query: str = "") -> tuple[list[str], str]:
    """The names that have changed after a cursor, and the next one."""
    found, has_more = set[str](), True
    while has_more:
        delta = await user.good("GET", f"sync/delta?cursor={cursor}&{query}")
        found, cursor, has_more = found | {*names(delta)}, delta["next_cursor"], delta["has_more"]
    return sorted(found), cursor


def test_news_are_waited_for_and_tell_only_of_what_one_may_list(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, eve, guest = [await site.user(one) for one in (ANN, EVE, GUEST)]
        home, clock = (await ann.good("GET", "files?path=/ann"))["file_id"], site.scene.clock
        await site.folder(ANN, "/blind", 0o711)
        await site.mount.commit()
        start = (await ann.good("GET", "sync/delta"))["next_cursor"]
        since = f"sync/delta?cursor={start}"

        async def write() -> None:
            await site.put(ANN, "/blind/secret")
            await site.mount.commit()
            await clock.sleep(5)
            for name in "abc":
                await site.put(ANN, f"/ann/{name}")
            await site.mount.commit()

        began_s = clock.monotonic()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            assert "a" in names(await ann.good("GET", f"{since}&under={home}&wait=30"))
            assert 5 < clock.monotonic() - began_s < 7
        assert (await told(eve, start))[0] == ["ann", "blind"]  # both are in the root
        assert (await told(guest, start, "wait=1"))[0] == []
        found, cursor = await told(ann, start, f"under={home}&limit=1")
        assert found == ["a", "b", "c"]
        since = f"sync/delta?cursor={cursor}"
        id = (await ann.good("GET", "files?path=/ann/b"))["file_id"]
        await ann.good("DELETE", f"files/{id}")
        (change,) = (await ann.good("GET", f"{since}&under={home}"))["changes"]
        assert (change["file_id"], change["gone"], change["file"]) == (id, True, None)
        for cursor, status in (("1-1", 410), ("x", 400), ("0-0", 400), ("f" * 16 + "-1", 410)):
            assert (await ann.ask("GET", f"sync/delta?cursor={cursor}")).status == status

    on_site(tmp_path, work)


def picture(format: str) -> bytes:
    data, image = io.BytesIO(), Image.new("RGB", (400, 200), "red")
    exif = Image.Exif()
    exif[0x112] = 6  # the camera was turned
    image.save(data, format, exif=exif)
    return data.getvalue()


def test_search_and_previews(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB)
        await site.folder(ANN, "/ann/cafe")
        jpeg = await site.put(ANN, "/ann/cafe/Café 1.jpg", picture("JPEG"))
        heic = await site.put(ANN, "/ann/b.heic", HEIC)
        text = await site.put(ANN, "/ann/cafe.md", b"# Hi")
        for query, expected, complete in (
            ("q=CAFE", ["cafe", "cafe.md", "Café 1.jpg"], True),
            ("q=1+caf&kind=image&since=1970-01-01", ["Café 1.jpg"], True),
            ("q=cafe&limit=1", ["cafe"], False),
            ("since=9999-01-01", [], True),
        ):
            found = await ann.good("GET", f"search?{query}")
            assert [file["file_name"] for file in found["files"]] == expected
            assert found["complete"] == complete
        assert not (await bob.good("GET", f"search?q=cafe&under={site.mount.root_inode}"))["files"]
        for bad in ("kind=x", "since=x", "limit=-1"):
            assert (await ann.ask("GET", f"search?{bad}")).status == 400
        for id, size in ((jpeg, (50, 100)), (heic, (100, 50))):
            target = f"files/{id}/thumbnail?size=100"
            answer = await ann.ask("GET", target)
            assert Image.open(io.BytesIO(answer.data)).size == size
            etag = answer.headers["ETag"]
            assert (await ann.ask("GET", target, if_none_match=etag)).status == 304
            assert (await bob.ask("GET", target, if_none_match=etag)).status == 404
        assert (await ann.ask("GET", f"files/{text}/thumbnail")).status == 415
        nodes = (await ann.good("GET", f"files/{text}/markdown"))["nodes"]
        assert nodes == [{"tag": "h1", "children": [{"tag": "span", "text": "Hi"}]}]
        await site.put(ANN, "/ann/cafe.md", "[a](http://bücher.example) &auml;".encode())
        assert b"//xn--bcher-kva." in (await ann.ask("GET", f"files/{text}/markdown")).data
        await site.put(
            ANN, "/ann/cafe.md", b"[a]: http://x/%s\n\n" % (b"y" * 50_000) + b"[a] " * 200
        )
        assert (await ann.ask("GET", f"files/{text}/markdown")).status == 415

    on_site(tmp_path, work)


def test_markdown_that_swells_is_not_shown(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, address = await site.user(ANN), b"https://example.com/" + b"a" * 20_000
        for uses, status in ((1, 200), (DOCUMENT_MAX_BYTES // len(address) + 1, 415)):
            id = await site.put(ANN, f"/ann/{status}.md", b"[a] " * uses + b"\n\n[a]: " + address)
            assert (await ann.ask("GET", f"files/{id}/markdown")).status == status

    on_site(tmp_path, work)


@pytest.mark.long(covered_by="test_markdown_that_swells_is_not_shown")
def test_the_largest_markdown_is_shown_unless_it_swells(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, table = await site.user(ANN), b"|a" * 256 + b"\n" + b"|-" * 256 + b"\n" + b"a\n" * 255
        prose = b"- Some *words* and [a link](https://example.com), `code` and more words.\n"
        for part, status in ((prose, 200), (table + b"\n", 415)):
            id = await site.put(ANN, f"/ann/{status}.md", part * ((256 << 10) // len(part)))
            assert (await ann.ask("GET", f"files/{id}/markdown")).status == status

    on_site(tmp_path, work)


def test_markdown_has_only_harmless_elements() -> None:
    text = "<script>x</script> [a](javascript:x) [b](/logout) ![c](https://example.com/c)\n\n"
    tree = msgspec.json.encode(elements_of(text + ">" * 500 + "*_" * 500 + "x" + "_*" * 500))
    assert tree.count(b'"href"') == tree.count(b'"tag":"a","href":"https://example.com/c"') == 1
    assert b'"text":"<script>x</script>' in tree


def test_markdown_has_checkboxes_and_links_for_bare_addresses() -> None:
    def of(tag, nodes):
        for node in nodes:
            yield from [node.href or node.text] * (node.tag == tag)
            yield from of(tag, node.children or ())

    tasks = "- [ ] open\n- [X] **done**\n- \\[x] escaped\n- not [x]\n\n[x] no item\n"
    assert list(of("input", elements_of(tasks))) == ["[ ]", "[x]"]
    text = "(https://a.example/x?y=1), www.b.example. https://c.example/A_(b) ann@d.example,"
    text += " `https://code.example` [https://label.example](https://e.example) https://"
    assert list(of("a", elements_of(text))) == [
        "https://a.example/x?y=1",
        "https://www.b.example",
        "https://c.example/A_(b)",
        "mailto:ann@d.example",
        "https://e.example",
    ]
