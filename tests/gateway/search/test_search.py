"""Search through a gateway, with a search process on a simulated cluster."""

import json
import tarfile
from pathlib import Path
from urllib.parse import quote

import pytest

from dfs.admin.health.assessment import judge
from dfs.client.masters.direct_queries import ask_all
from dfs.client.tree import Tree
from dfs.files.documents import Documents
from dfs.gateway.search import indexer
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.search.engine import Engine
from dfs.gateway.search.tags import IGNORE
from dfs.messages.common import ROOT
from dfs.messages.feed import TurnFeedOff
from dfs.messages.operations import MakeLink, RemoveXattr, Rename, SetAttributes, SetXattr, Unlink
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support import documents
from tests.support.searching import rest, searching, start_process


@pytest.fixture(autouse=True)
def _killed(expected_logs) -> None:
    expected_logs("search: session not closed|is silent")


async def found(user: User, words: str, more: str = "") -> list[str]:
    answer = await user.good("GET", f"search?q={quote(words)}{more}")
    assert (answer["complete"], answer.get("in_contents")) == (True, True), words
    return sorted(one["file_name"] for one in answer["files"])


async def rename(site: Site, old: str, new: str) -> None:
    a, b = [await Tree(site.mount, ROOT).place(path.encode()) for path in (old, new)]
    await site.mount.perform(Rename(a.parent, a.name, b.parent, b.name, 0, ROOT))


def test_words_are_found_however_they_are_saved(tmp_path: Path, engine: Engine) -> None:
    text = "Die Größe des Cafés: quarterly budget-report"
    encodings = ["cp1252", "utf-16", "utf-16-le", "utf-8", "utf-8-sig"]
    mail = b"Subject: =?utf-8?q?Z=C3=BCrich?=\nContent-Type: text/plain; charset=iso-2022-jp\n\n"
    files = {
        "east.md": "我们在北京大学工作。東京タワーは高い。".encode(),
        "page.html": b"<style>hidden</style><p>Fish&amp;<b>chi</b>ps</p><script>hidden</script>",
        "letter.eml": mail + "会議室".encode("iso-2022-jp"),
        "split.docx": documents.docx(
            b"<d><p><r><t>Pine</t></r><r><t>apple</t></r><delText>hidden</delText></p></d>"
        ),
        "Steueru\u0308bersicht": b"Herr Mueller",
        "Jahresgebuehr": "Frau Ko\u0308hler".encode(),
        "program": b"\x7fELF\0\0\0 hidden",
        "Report 2026 (final).jpg": b"hidden",
    }

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for name, data in ({one: text.encode(one) for one in encodings} | files).items():
            file = int(await site.put(ANN, f"/ann/{name}", data))
        record = json.dumps({"tags": {"project": "apollo"}, "meta": {"camera": "Leica"}})
        for name, value in ((b"trusted.s3", record.encode()), (b"user.xdg.tags", b"holiday")):
            await site.mount.perform(SetXattr(file, name, value, 0, ROOT))
        await rest(site)
        for words in ("GRÖSSE cafes", '"quarterly budget"', "budget-report", "quart", "qu*"):
            assert await found(ann, words) == encodings, words
        for words in (
            '"budget quarterly"',
            '"quart"',
            "qua",
            "hidden",
            "apple",
            "budget nothing",
            "京北",
        ):
            assert await found(ann, words) == [], words
        for name, questions in {
            "east.md": ("北京", "大学 東京タワー"),
            "Steueru\u0308bersicht": ("uebersicht", "übersicht", "Müller", '"herr müller"'),
            "Jahresgebuehr": ("gebühr", "koehler"),
            "page.html": ("fish chips",),
            "letter.eml": ("zurich 会議",),
            "split.docx": ("pineapple", "split pineapple", "*apple", "*neap*"),
            "Report 2026 (final).jpg": ("apollo", "leica holiday", "port 26", '"6 (f"', "g ("),
        }.items():
            for words in questions:
                assert await found(ann, words) == [name], words
        assert await found(ann, "report", "&kind=image") == ["Report 2026 (final).jpg"]
        assert (
            await found(ann, "report", "&owner=bob")
            == await found(ann, "report", "&since=2200-01-01")
            == []
        )
        recent = (await ann.good("GET", "recent?limit=2"))["files"]
        assert [one["file_name"] for one in recent] == ["Report 2026 (final).jpg", "program"]
        answer = await ann.good("GET", "search?q=report&limit=3")
        assert (answer["files"][0]["file_id"], answer["complete"]) == (str(file), False)
        assert list(answer["snippets"].values()) == [text] * 2

    searching(tmp_path, engine, work)


def test_three_users_and_a_guest_find_exactly_what_they_may_read(
    tmp_path: Path, engine: Engine
) -> None:
    async def work(site: Site) -> None:
        users = [await site.user(one, at % 2) for at, one in enumerate((ANN, BOB, EVE, GUEST))]
        top = await site.folder(ANN, "/common")
        for account in (ANN, BOB, EVE):
            await site.put(account, f"{account.home}/of-{account.name}", b"walrus")
        await site.folder(ANN, "/common/unlisted", 0o711)
        await site.put(ANN, "/common/unlisted/readable", b"walrus")
        await site.put(ANN, "/common/all", b"walrus")
        await site.put(ANN, "/common/closed", b"walrus", 0o600)
        group = int(await site.put(ANN, "/common/group", b"walrus", 0o640))
        await site.mount.perform(SetAttributes(group, ROOT, gid=2000))
        await site.mount.perform(
            MakeLink(group, (await Tree(site.mount, ROOT).find(b"/eve")).inode, b"narwhal", ROOT)
        )
        lent = await site.folder(ANN, "/ann/lent")
        await site.put(ANN, "/ann/lent/offer", b"walrus")
        await site.put(BOB, "/ann/lent/foreign", b"walrus", 0o600)
        for id in (lent, await site.put(ANN, "/ann/single", b"walrus")):
            await users[0].good("POST", f"files/{id}/share", {"users": ["guest"]})
        await rest(site)
        own = [["of-ann", "offer", "single"], ["of-bob"], ["of-eve"], ["offer", "single"]]
        assert [await found(user, "walrus") for user in users] == own
        common = [["all", "closed", "group", "readable"], ["all", "group"], ["all"]]
        assert [await found(user, "walrus", f"&under={top}") for user in users[:3]] == common
        assert await found(users[2], "clos", f"&under={top}") == ["closed"]  # its name is no secret
        for words in ("readable", "narwhal", "narwhal walrus"):
            assert await found(users[1], words, f"&under={top}") == []
        assert await found(await site.user(ANN, directory=int(lent)), "walrus") == ["offer"]

        # Before the index knows:
        await site.mount.perform(SetAttributes(group, ROOT, mode=0o600))
        await site.put(ANN, "/ann/lent/offer", b"erased")
        await rename(site, "/common/all", "/ann/all")
        assert await found(users[1], "walrus", f"&under={top}") == []
        assert await found(users[3], "walrus") == ["single"]

    searching(tmp_path, engine, work)


def test_a_person_with_one_file_among_many_gets_it(tmp_path: Path, engine: Engine) -> None:
    async def work(site: Site) -> None:
        top = await site.folder(ANN, "/common")
        await site.put(EVE, "/common/oldest", b"walrus", 0o600)
        for number in range(40):
            await site.put(ANN, f"/common/{number}", b"walrus", 0o600)
        await rest(site)
        asked, search = [], engine.search
        engine.search = lambda query: asked.append(hits := search(query)) or hits
        assert await found(await site.user(EVE), "walrus", f"&under={top}&limit=1") == ["oldest"]
        assert sum(map(len, asked)) == 1

    searching(tmp_path, engine, work)


def test_the_index_follows_moves_removals_and_what_is_ignored(
    tmp_path: Path, engine: Engine
) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB)
        tree, inner = (
            int(await site.folder(ANN, "/ann/tree")),
            int(await site.folder(ANN, "/ann/tree/in")),
        )
        for path in ("/ann/tree/in/a", "/ann/tree/in/b", "/ann/.dfs-s3-hidden"):
            await site.put(ANN, path, b"walrus")
        sealed = int(await site.put(ANN, "/ann/sealed", b"walrus"))
        about = await site.mount.attributes(sealed)
        record = {"inode": sealed, "version": about.data_version, "sealed": {}}
        await site.mount.perform(
            SetXattr(sealed, b"trusted.s3", json.dumps(record).encode(), 0, ROOT)
        )
        await rest(site)
        assert await found(ann, "walrus") == ["a", "b"]
        assert await found(ann, "sealed") == ["sealed"]
        await site.folder(BOB, "/bob/new")
        await rename(site, "/ann/tree", "/bob/new/tree")
        await site.mount.perform(Unlink(inner, b"b", ROOT))
        await rest(site)
        assert (await found(ann, "walrus"), await found(bob, "walrus")) == ([], ["a"])
        count = engine.count()
        await site.mount.perform(SetXattr(tree, IGNORE, b"1", 0, ROOT))
        await site.put(ANN, "/bob/new/tree/in/c", b"walrus")
        await rest(site)
        assert (await found(bob, "walrus"), engine.count()) == ([], count - 3)
        await site.mount.perform(RemoveXattr(tree, IGNORE, ROOT))
        await rest(site)
        assert await found(bob, "walrus") == ["a", "c"]

        for _ in range(45):  # it never rests
            await site.put(BOB, "/bob/busy.log", b"walrus")
            await site.mount.commit()
            await site.scene.clock.sleep(0.8)
        assert (await found(bob, "busy"), await found(bob, "walrus")) == (["busy.log"], ["a", "c"])
        await rest(site)
        assert await found(bob, "walrus") == ["a", "busy.log", "c"]

    searching(tmp_path, engine, work)


@pytest.mark.three_masters
def test_the_index_resumes_and_is_rebuilt_when_it_must(tmp_path: Path, engine: Engine) -> None:
    async def work(site: Site) -> None:
        ann, world, cleared, clear = await site.user(ANN), site.scene.world, [], engine.clear
        engine.clear = lambda: cleared.append(clear())
        await site.put(ANN, "/ann/a", b"walrus")
        await rest(site)
        world.crash("search")
        await site.put(ANN, "/ann/b walrus", b"walrus")
        await site.scene.clock.sleep(12)
        answer = await ann.good("GET", "search?q=walrus")
        assert ([one["file_name"] for one in answer["files"]], "in_contents" in answer) == (
            ["b walrus"],
            False,
        )
        health = judge(await ask_all(site.mount.shared.env, site.mount.shared.config, 3))
        assert "SEARCH_NOT_RUNNING" in [one.code for one in health.notes]
        world.restart("search")
        await site.scene.change_leader()
        await site.scene.clock.sleep(15)
        assert (await found(ann, "walrus"), len(cleared)) == (["a", "b walrus"], 0)

        stamps = Documents(site.mount.shared.env, site.mount, int, "search")
        await stamps.change(
            (await stamps.names())[0], lambda number: number - 1
        )  # as after a restore
        await rest(site)
        assert (await found(ann, "walrus"), len(cleared)) == (["a", "b walrus"], 1)
        await site.mount.cluster_call(TurnFeedOff())
        await site.put(ANN, "/ann/c", b"walrus")
        await rest(site)
        assert (await found(ann, "walrus"), len(cleared)) == (["a", "b walrus", "c"], 2)

    searching(tmp_path, engine, work)


def test_a_new_index_removes_the_oldest_stamps_of_lost_ones(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(indexer, "_STAMPS_MAX", 2)

    async def work(site: Site) -> None:
        stamps = Documents(site.mount.shared.env, site.mount, int, "search")
        for lost in ("oldest", "older", "old"):
            await stamps.add(lost, 7)
        await start_process(site, Embedded(str(tmp_path / "index")))
        await rest(site)
        site.scene.world.crash("search")
        names = await stamps.names()
        assert (len(names), "old" in names) == (2, True)

    (tmp_path / "index").mkdir()
    on_site(tmp_path, work)


def test_late_words_get_snippets_and_old_encodings_are_shown(
    tmp_path: Path, engine: Engine
) -> None:
    text = "Договор аренды помещения. " * 2000 + "Подпись"

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        file = await site.put(ANN, "/ann/long.txt", text.encode("cp1251"))
        await rest(site)
        answer = await ann.good("GET", f"search?q={quote('подпись')}")
        assert answer["snippets"][file].endswith("помещения. Подпись")
        assert (await ann.good("GET", f"files/{file}/document?as=text"))["nodes"][0]["text"] == text
        for headers in ({}, {"range": "bytes=7-7"}):
            shown = await ann.ask("GET", f"files/{file}/download?inline", **headers)
            assert shown.headers["Content-Type"] == "text/plain; charset=windows-1251"

    searching(tmp_path, engine, work)


def test_an_old_index_and_overwritten_text_leave_the_disk(tmp_path: Path) -> None:
    (index := tmp_path / "index").mkdir()
    with tarfile.open(Path(__file__).with_name("index-0.9.0.tar.gz")) as old:
        for member in old:
            (index / member.name).write_bytes(old.extractfile(member).read())
    secrets = ["q7zk2vw9xj4m", "h3nc6dfs1gu8"]
    assert documents.words_on_disk(index, secrets) == secrets[:1]

    async def work(site: Site) -> None:
        await site.put(ANN, "/ann/stays", b"walrus")
        await site.put(ANN, "/ann/pay", secrets[1].encode())
        await rest(site)
        assert documents.words_on_disk(index, secrets) == secrets[1:]
        await site.put(ANN, "/ann/pay", b"walrus")
        for _ in range(3):
            await rest(site)
        assert documents.words_on_disk(index, secrets) == []
        assert await found(await site.user(ANN), "walrus") == ["pay", "stays"]

    searching(tmp_path, Embedded(str(index)), work)


def test_texts_that_are_replaced_in_a_row_leave_the_disk_together(tmp_path: Path) -> None:
    (index := tmp_path / "index").mkdir()
    secrets = ["q7zk2vw9xj4m", "h3nc6dfs1gu8", "b5ty0plr8eo2"]

    async def work(site: Site) -> None:
        await site.put(ANN, "/ann/stays", b"walrus")
        for number, secret in enumerate(secrets):
            await site.put(ANN, f"/ann/{number}", secret.encode())
        await rest(site)
        await site.scene.clock.sleep(3)
        for number in range(len(secrets)):
            await site.put(ANN, f"/ann/{number}", b"walrus")
            await site.mount.commit()
            await site.scene.clock.sleep(1)
        seen = set()
        for _ in range(15):
            seen.add(len(documents.words_on_disk(index, secrets)))
            await site.scene.clock.sleep(1)
        assert seen == {len(secrets), 0}

    searching(tmp_path, Embedded(str(index)), work)


def test_hostile_documents_cost_a_worker_and_nothing_else(tmp_path: Path, engine: Engine) -> None:
    async def work(site: Site) -> None:
        ann, files = await site.user(ANN), documents.hostile()
        for name, data in (files | {"z.docx": documents.docx(b"<p><t>walrus</t></p>")}).items():
            id = await site.put(ANN, f"/ann/{name}", data)
            assert (await ann.ask("GET", f"files/{id}/document")).status == (
                415 if name in files else 200
            )
        await rest(site)
        assert await found(ann, "walrus") == ["z.docx"]
        assert await found(ann, "bomb") == ["bomb.docx"]

    searching(tmp_path, engine, work)


@pytest.mark.long(needs="LibreOffice")
@pytest.mark.skipif(not documents.SOFFICE, reason="LibreOffice is not installed")
def test_documents_of_libreoffice_are_found_and_shown(tmp_path: Path, engine: Engine) -> None:
    made = documents.by_libreoffice(tmp_path, "Übersicht für das Walross")

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for path in made:
            id = await site.put(ANN, f"/ann/{path.name}", path.read_bytes())
            assert "Walross" in str(await ann.good("GET", f"files/{id}/document")), path
        await rest(site)
        assert await found(ann, '"ubersicht fur das walross"') == sorted(path.name for path in made)

    searching(tmp_path, engine, work)
