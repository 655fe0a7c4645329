"""Editing a text together: the transformation in both languages, and logs under failures."""

import json
import shutil
import subprocess
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
import trio

from dfs.admin import quota_trees
from dfs.client.tree import Tree
from dfs.gateway.web.admin.frame import Root
from dfs.gateway.web.editing.operations import applied, difference, moved, transformed
from dfs.gateway.web.editing.saver import Saver
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes, Unlink
from tests.gateway.web.site import ANN, BOB, EVE, Site, User, on_site
from tests.house import ROOT as REPOSITORY
from tests.support.audit_trail import records, turn_on
from tests.support.short_waits import advance_wall_time
from tests.support.web_shares import share

TWIN = """
const m = await import(process.argv[1]);
const { readFileSync } = await import("node:fs");
console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(([text, a, b, after]) => {
  const [letters, now] = [text, after].map(m.lettersOf);
  const both = m.composed(a, m.transformed(a, b)[1]);
  const edits = m.editsOf(letters, both);
  const ways = [[both], [m.typed(letters, now, 2)], [m.stepsOf(text, edits)], m.split(both, 2)];
  const texts = ways.map((way) => way.reduce(m.applied, letters).join(""));
  const edit = (old, { from, to, insert }) => old.slice(0, from) + insert + old.slice(to);
  return [m.transformed(a, b), m.moved(2, a), ...texts, edits.reduceRight(edit, text)];
})));
"""


def some_steps(chance: Random, length: int) -> list:
    steps = []
    while chance.random() < 0.8:
        count = chance.randint(0, min(length, 4))
        steps.append(step := chance.choice([count, -count, "".join(chance.choices("xy😀\n", k=2))]))
        length -= 0 if isinstance(step, str) else count
    return [step for step in steps if step]


def cases() -> list[tuple[str, list, list, str]]:
    chance, found = Random(1), []
    for _ in range(2000):
        text = "".join(chance.choices("ab😀\n", k=chance.randint(0, 12)))
        a, b = some_steps(chance, len(text)), some_steps(chance, len(text))
        found.append((text, a, b, applied(applied(text, a), transformed(a, b)[1])))
    return found


def test_two_changes_give_one_text_in_either_order() -> None:
    for text, a, b, after in cases():
        assert applied(applied(text, b), transformed(a, b)[0]) == after
        assert after.count("x") == "".join(step for step in a + b if isinstance(step, str)).count(
            "x"
        )
        assert applied(text, difference(text, after)) == after


@pytest.mark.skipif(not shutil.which("node"), reason="node is not installed")
def test_the_page_transforms_like_the_gateway(tmp_path: Path) -> None:
    twin = shutil.copy(REPOSITORY / "dfs/gateway/web/static/operations.js", tmp_path / "twin.mjs")
    command = ["node", "--input-type=module", "-e", TWIN, str(twin)]
    done = subprocess.run(
        command, input=json.dumps(cases()), stdout=subprocess.PIPE, text=True, check=True
    )
    for (_, a, b, after), theirs in zip(cases(), json.loads(done.stdout), strict=True):
        assert theirs == [list(transformed(a, b)), moved(2, a), *[after] * 5], (a, b)


@dataclass
class Page:
    """Types as the editor does."""

    user: User
    name: str
    at: str = ""
    version: int = 0
    text: str = ""
    serial: int = 0
    news: dict = field(default_factory=dict)

    async def join(self, path: str) -> Page:
        file = await self.user.good("GET", f"files?path={path}")
        joined = await self.user.good("POST", f"files/{file['file_id']}/edit")
        self.at, self.version, self.text = (
            f"edits/{joined['edit_id']}",
            joined["version"],
            joined["text"],
        )
        return self

    async def type(self, *steps: int | str, times: int = 1) -> None:
        self.serial += 1
        change = {"version": self.version, "page": self.name, "serial": self.serial, "steps": steps}
        for _ in range(times):
            await self.user.good("POST", self.at, change)
        await self.follow()

    async def select(self, selection: tuple[int, int] | None) -> None:
        body = {"version": self.version, "page": self.name, "selection": selection}
        await self.user.good("PUT", f"{self.at}/cursor", body)

    async def cursors(self) -> dict[str, tuple[int, int]]:
        await self.follow()
        return {one["name"]: (one["anchor"], one["head"]) for one in self.news["cursors"]}

    async def follow(self) -> str:
        self.news = await self.user.good("GET", f"{self.at}?after={self.version}")
        for change in self.news["changes"]:
            self.text = applied(self.text, change["steps"])
        self.version = self.news["version"]
        return self.text


async def stored(site: Site, path: str) -> bytes:
    return (await (await site.user(ANN)).ask("GET", f"content{path}")).data


async def append(site: Site, path: str, data: bytes, open_for_s: float = 0) -> None:
    found = await Tree(site.mount, ROOT).find(path.encode())
    file = await site.mount.open_file(found.inode, ROOT, write=True)
    await site.scene.clock.sleep(open_for_s)
    await file.write((await site.mount.attributes(file.inode)).size_bytes, data)
    await file.close()


@pytest.mark.seeds(1)
def test_nothing_is_lost_or_doubled_while_savers_die(tmp_path: Path, seed: int) -> None:
    chance, words = Random(seed), []

    async def work(site: Site) -> None:
        clock = site.scene.clock
        await site.folder(ANN, "/team", 0o777)
        await site.put(ANN, path := "/team/notes.txt", b"begin\n", 0o666)
        pages = [
            await Page(await site.user(one, at), one.name).join(path)
            for at, one in enumerate((ANN, BOB))
        ]

        async def typing(page: Page) -> None:
            for number in range(40):
                ends = [0, *(at + 1 for at, letter in enumerate(page.text) if letter == "\n")]
                words.append(word := f"{page.name}{number}")
                await page.type(chance.choice(ends), f"{word}\n", times=chance.choice((1, 1, 2)))
                await clock.sleep(chance.uniform(0, 1.6))

        async def appending() -> None:
            for number in range(15):
                words.append(word := f"mount{number}")
                await append(site, path, f"{word}\n".encode(), chance.choice((0, 0, 3)))
                await clock.sleep(chance.uniform(0, 2))

        async def saving(gateway: int) -> None:
            for _ in range(3):  # it ends in the middle of a save, at any of its steps
                saver = Saver(site.gateways[gateway].parts)
                save = saver._save
                with trio.CancelScope() as scope:

                    async def dying(*arguments, save=save, scope=scope) -> None:
                        if chance.random() < 0.4:
                            scope.deadline = trio.current_time() + chance.uniform(0, 0.06)
                        await save(*arguments)

                    saver._save = dying
                    await saver.job.run()
            await Saver(site.gateways[gateway].parts).job.run()

        async with trio.open_nursery() as savers:
            for gateway in (0, 1):
                savers.start_soon(saving, gateway)
            async with trio.open_nursery() as nursery:
                for task in (appending, *(partial(typing, page) for page in pages)):
                    nursery.start_soon(task)
            await clock.sleep(40)
            texts = [await page.follow() for page in pages]
            assert texts == [(await stored(site, path)).decode()] * 2
            assert sorted(texts[0].split()) == sorted(["begin", *words])
            await advance_wall_time(clock, 60)
            await clock.sleep(10)
            assert await site.gateways[0].parts.edits.heads.names() == []
            savers.cancel_scope.cancel()

    on_site(tmp_path, work, seed=seed)


def with_saver(tmp_path: Path, work) -> None:
    async def both(site: Site) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Saver(site.gateways[1].parts).job.run)
            await work(site)
            nursery.cancel_scope.cancel()

    on_site(tmp_path, both)


def test_a_file_keeps_its_encoding_and_line_ends(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for encoding in ("cp1252", "utf-8-sig", "utf-16"):
            await site.put(ANN, path := f"/ann/{encoding}", "Grüße\r\n".encode(encoding))
            page = await Page(ann, "a").join(path)
            await page.type(6, "5 €\n")
            await site.scene.clock.sleep(5)
            assert await stored(site, path) == "Grüße\r\n5 €\r\n".encode(encoding)
        await site.put(ANN, "/ann/big-endian", "\ufeffGrüße".encode("utf-16-be"))
        await (await Page(ann, "a").join("/ann/big-endian")).type(5, "!")
        await site.scene.clock.sleep(5)
        assert await stored(site, "/ann/big-endian") == "\ufeffGrüße!".encode("utf-16-be")
        await site.put(ANN, "/ann/russian", "Договор аренды".encode("cp1251"))
        await (await Page(ann, "a").join("/ann/russian")).type(14, " дома")
        await site.scene.clock.sleep(5)
        assert await stored(site, "/ann/russian") == "Договор аренды дома".encode("cp1251")
        binary = await site.put(ANN, "/ann/binary", b"\x7fELF\0\0\0\1")
        assert (await ann.ask("POST", f"files/{binary}/edit")).status == 415

    with_saver(tmp_path, work)


def test_only_those_who_may_write_get_the_log(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, eve = [await site.user(one) for one in (ANN, BOB, EVE)]
        top = int(await site.folder(ANN, "/open", 0o777))
        file = await site.put(ANN, "/open/a.txt", b"the secret", 0o600)
        [given] = (await ann.good("POST", f"files/{file}/share", {"users": ["bob"]}))["shares"]
        page = await Page(ann, "a").join("/open/a.txt")
        assert [(await one.ask("GET", page.at)).status for one in (bob, eve)] == [403, 403]
        await ann.good("PATCH", f"shares/{given['share_id']}", {"permission": "edit"})
        assert (await bob.ask("POST", f"files/{file}/edit")).status == 200
        await page.type("not saved: ")
        await site.mount.perform(Rename(top, b"a.txt", top, b"away", 0, EVE.credentials))
        hers = await site.put(EVE, "/open/a.txt", b"hers", 0o666)
        assert (await eve.ask("GET", page.at)).status == 403
        assert (await eve.good("POST", f"files/{hers}/edit"))["text"] == "hers"
        await site.scene.clock.sleep(3)
        assert await stored(site, "/open/away") == b"not saved: the secret"
        assert await stored(site, "/open/a.txt") == b"hers"

    with_saver(tmp_path, work)


def test_typing_for_a_deleted_file_becomes_a_conflict_copy(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, folder = await site.user(ANN), int(await site.folder(ANN, "/ann/d"))
        await site.put(ANN, "/ann/d/a.md", b"old")
        page = await Page(ann, "a").join("/ann/d/a.md")
        wrong = {"version": page.version, "page": "b", "serial": 1, "steps": [9, "x"]}
        assert (await ann.ask("POST", page.at, wrong)).status == 400
        await page.type(3, " and new")
        await site.mount.perform(Unlink(folder, b"a.md", ROOT))
        await site.scene.clock.sleep(8)
        assert (await ann.ask("GET", page.at)).status == 410
        assert await stored(site, "/ann/a%20(conflict%20copy).md") == b"old and new"
        assert (await ann.good("GET", "notices"))["notices"][0]["kind"] == "conflict"

    with_saver(tmp_path, work)


@patch("dfs.gateway.web.editing.saver.STUCK_S", 2.0)
def test_typing_waits_while_not_even_a_copy_fits(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, clock = await site.user(ANN), site.scene.clock
        await site.put(ANN, "/ann/a.md", b"old")
        await site.put(ANN, "/ann/big", bytes(200_000))
        await quota_trees.set_quota(Root(site.mount), b"/ann", 100_000, None)
        await clock.sleep(5)
        await (await Page(ann, "a").join("/ann/a.md")).type(3, " and new")
        await advance_wall_time(clock, 70)
        await clock.sleep(8)  # several attempts
        [notice] = (await ann.good("GET", "notices"))["notices"]
        assert "not saved" in notice["title"]
        await ann.good("DELETE", "content/ann/big")
        await clock.sleep(8)
        assert await stored(site, "/ann/a.md") == b"old and new"

    with_saver(tmp_path, work)


def test_neither_erased_text_nor_another_file_reaches_an_editor(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB)
        await site.put(ANN, "/ann/a.md", b"old\n")
        page = await Page(ann, "a").join("/ann/a.md")
        await page.type(4, "PIN")
        await page.type(4, -3, "new\n")
        await site.scene.clock.sleep(6)
        file = (await ann.good("GET", "files?path=/ann/a.md"))["file_id"]
        await ann.good("POST", f"files/{file}/share", {"users": ["bob"], "permission": "edit"})
        joined = await bob.good("POST", f"files/{file}/edit")
        assert (await bob.ask("GET", f"edits/{joined['edit_id']}?after=0")).status == 410
        [kept] = (await ann.good("GET", f"files/{file}/versions"))["versions"]
        private = await site.folder(ANN, "/ann/private", 0o700)
        await ann.good("POST", f"kept/{kept['kept_id']}/restore", {"to": private})
        await append(site, "/ann/private/a.md", b"private\n")
        await site.scene.clock.sleep(8)
        assert await stored(site, "/ann/a.md") == b"old\nnew\n"

    with_saver(tmp_path, work)


@patch("dfs.gateway.web.editing.saver.STUCK_S", 2.0)
def test_no_conflict_copy_goes_to_somebody_whose_share_has_ended(tmp_path):
    async def work(site):
        ann, bob, clock = await site.user(ANN), await site.user(BOB), site.scene.clock
        file = await site.put(ANN, "/ann/a.md", b"old")
        await site.put(ANN, "/ann/big", bytes(200_000))
        await quota_trees.set_quota(Root(site.mount), b"/ann", 100_000, None)
        await clock.sleep(5)
        given = await share(ann, file, users=["bob"], permission="edit")
        joined = await bob.good("POST", f"files/{file}/edit")
        await Page(bob, "b", f"edits/{joined['edit_id']}", joined["version"]).type("of bob ")
        await ann.good("DELETE", f"shares/{given['share_id']}")
        page = await Page(ann, "a").join("/ann/a.md")
        await page.type("confidential ")
        assert (await ann.good("GET", f"{page.at}?after={page.version}"))["people"] == ["ann"]
        await advance_wall_time(clock, 70)
        await clock.sleep(5)
        assert (await bob.good("GET", "posix/list?path=/bob"))["entries"] == []
        assert "not saved" in (await ann.good("GET", "notices"))["notices"][0]["title"]

    with_saver(tmp_path, work)


def test_a_save_is_recorded_for_all_typists_and_for_no_onlooker(tmp_path):
    async def work(site):
        await site.folder(ANN, "/open", 0o777)
        await site.put(ANN, "/open/a", b"", 0o666)
        await turn_on(site.mount)
        for account in (ANN, BOB, EVE):
            page = await Page(await site.user(account), account.name).join("/open/a")
            if account is not EVE:
                await page.type(account.name)
        await site.scene.clock.sleep(5)
        assert {one.uid for one in await records(site.mount, path="/open/a")} == {ANN.uid, BOB.uid}

    with_saver(tmp_path, work)


def test_a_text_that_is_wiped_stays_a_version_while_typing_goes_on(tmp_path):
    async def work(site):
        ann, text = await site.user(ANN), "All that was decided.\n" * 20
        await site.put(ANN, "/ann/a")
        for number, step in enumerate((text, -len(text), *"further typing")):
            await (await Page(ann, str(number)).join("/ann/a")).type(step)
            await site.scene.clock.sleep(3)
        versions = (await ann.good("GET", "posix/versions?path=/ann/a"))["versions"]
        (whole,) = [one for one in versions if one["size"] == len(text)]
        lost, ends = (datetime.fromisoformat(whole[time]) for time in ("when", "kept_until"))
        assert ends - lost > timedelta(days=29)

    with_saver(tmp_path, work)


def test_cursors_follow_the_text_and_end_with_the_page_or_the_right(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await site.folder(ANN, "/all", 0o777)
        file = await site.put(ANN, "/all/a.txt", b"one two", 0o666)
        ann = await Page(await site.user(ANN), "a").join("/all/a.txt")
        bob = await Page(await site.user(BOB, 1), "b").join("/all/a.txt")
        await ann.type("😀 ")
        await bob.select((7, 4))  # in the text before
        await bob.select((0, 8))  # beyond it
        assert await ann.cursors() == {"ann": (2, 2), "bob": (9, 6)}
        await ann.type(5, -2)
        assert await bob.cursors() == {"ann": (5, 5), "bob": (7, 5)}
        await ann.select(None)
        assert list(await bob.cursors()) == ["bob"]
        await site.mount.perform(SetAttributes(int(file), ROOT, mode=0o644))
        assert await ann.cursors() == {}
        await ann.select((1, 1))
        await advance_wall_time(site.scene.clock, 61)
        assert await ann.cursors() == {}

    on_site(tmp_path, work, masters=1)


def test_each_line_of_a_spreadsheet_keeps_its_own_end(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await site.put(ANN, "/ann/list.csv", b'a,b\r\nc,"d\ne"\r\nf\rg\n')
        page = await Page(await site.user(ANN), "a").join("/ann/list.csv")
        await page.type("new\n", 8, "D")
        await site.scene.clock.sleep(5)
        assert await stored(site, "/ann/list.csv") == b'new\r\na,b\r\nc,"dD\ne"\r\nf\rg\n'
        await page.type(len(page.text) - 2, -1)  # CR and LF meet, and are still two ends
        await site.scene.clock.sleep(5)
        assert (await stored(site, "/ann/list.csv")).endswith(b'D\ne"\r\nf\r\n\n')

    with_saver(tmp_path, work)
