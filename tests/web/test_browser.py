"""The pages in Chromium, with a real cluster and a mount of the same files."""

from __future__ import annotations

import filecmp
import os
import random
import re
import shutil
import time
import wave
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pillow_heif
import pytest
from PIL import Image
from playwright.sync_api import expect, sync_playwright

from dfs.people.factors import code_at
from tests.local.driver import Local
from tests.web.browser import AXE, PASSWORD, PATIENCE_MS, Office

CHROMIUM = shutil.which("chromium")
HOSTILE = '<img src=x onerror=alert(1)> "it\'s" & שלום.html'
SCRIPT = "<script>alert(document.cookie)</script>"

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not CHROMIUM, reason="chromium is not installed"),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


@pytest.fixture(scope="module")
def office(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Office]:
    local = Local(tmp_path_factory.mktemp("browser"))
    expect.set_options(timeout=PATIENCE_MS)
    try:
        printed = local.ok("up", "--masters", 1, "--web", "--mount", local.mount)
        [url] = re.findall(r"export DFS_WEB_URL='?([^'\s]+)", printed)
        with sync_playwright() as playwright:
            yield Office(local, url, playwright.chromium.launch(executable_path=CHROMIUM))
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.fixture(autouse=True)
def closing(office: Office) -> Iterator[None]:
    yield
    for context in office.browser.contexts:
        context.close()


def test_a_login_needs_the_second_factor(office: Office) -> None:
    office.person("ada")
    tab = office.tab("ada")
    page = tab.page
    page.goto("/account")
    page.get_by_text("Second factor: off").click()
    page.locator("details[open]").get_by_label("Present password").fill(PASSWORD)
    tab.button("Set up").click()
    secret, step = page.locator("code.secret").inner_text(), int(time.time() // 30)
    page.get_by_label("The code that the app shows").fill(code_at(secret, step))
    tab.button("Turn on").click()
    expect(page.get_by_role("heading")).to_have_text("Your second factor is on")

    other = office.tab()
    other.log_in("ada")
    expect(other.page.get_by_label("Code")).to_be_focused()
    assert other.page.evaluate("fetch('/api/v1/me').then(answer => answer.status)") == 401
    other.page.keyboard.type(f"{code_at(secret, step + 1)}\n")
    expect(other.page.get_by_role("heading", name="My files")).to_be_visible()


@pytest.mark.parametrize("mib", [20, pytest.param(2048, marks=pytest.mark.long)])
def test_a_dropped_folder_arrives_although_the_network_fails(
    office: Office, tmp_path: Path, mib: int
) -> None:
    home, folder, chance = office.person(f"bo{mib}"), tmp_path / "photos", random.Random(1)
    (folder / "inner").mkdir(parents=True)
    names = [f"{'inner/' * (number % 2)}{number}.txt" for number in range(500)]
    for name in names:
        (folder / name).write_text(name)
    os.utime(folder / "0.txt", (10**9, 10**9))
    with (folder / "large").open("wb") as large:
        large.writelines(chance.randbytes(1 << 20) for _ in range(mib))
    tab = office.tab(f"bo{mib}")
    tab.drop(folder)
    tab.note(r"Uploading: [1-9]")
    tab.page.context.set_offline(True)
    tab.note("Waiting for the server")
    tab.page.context.set_offline(False)
    tab.note(r"Uploaded 501 files\.", 240_000)
    _, different, missing = filecmp.cmpfiles(folder, home / "photos", [*names, "large"], False)
    assert (different, missing, tab.errors) == ([], [], [])
    assert (home / "photos/0.txt").stat().st_mtime == 10**9


def test_files_are_renamed_moved_deleted_and_brought_back(office: Office, tmp_path: Path) -> None:
    home = office.person("cy")
    tab, watcher = office.tab("cy"), office.tab("cy")
    keys = tab.page.keyboard
    (draft := tmp_path / "draft.txt").write_text("first")
    tab.drop(draft)
    tab.note("Uploaded 1 file")
    expect(watcher.row("draft.txt")).to_be_visible()
    draft.write_text("second")
    tab.drop(draft)
    tab.button("Replace").click()
    expect(watcher.row("draft.txt")).to_contain_text("6 B")
    tab.do("Versions", "draft.txt")
    tab.button("Restore").click()
    tab.note("Restored the version")
    assert (home / "draft.txt").read_text() == "first"

    expect(tab.row("draft.txt")).to_contain_text("5 B")
    tab.page.get_by_role("grid").focus()
    for key in ("Home", "F2", "Control+a"):
        keys.press(key)
    keys.type("final.txt\n")
    expect(watcher.row("final.txt")).to_be_visible()
    expect(tab.page.get_by_role("dialog")).to_be_hidden()
    keys.press("Delete")
    tab.note("Deleted “final.txt”")
    assert os.listdir(home) == []
    keys.press("Control+z")
    tab.note("Restored “final.txt”")
    assert (home / "final.txt").read_text() == "first"

    (home / "box").mkdir()
    shutil.chown(home / "box", home.stat().st_uid)
    expect(tab.row("box")).to_be_visible()
    tab.do("Move", "final.txt")
    tab.page.get_by_role("dialog").get_by_role("button", name="box").click()
    expect(tab.page.get_by_role("navigation", name="Destination")).to_contain_text("box")
    tab.button("Move here").click()
    moved = tab.note("Moved “final.txt”")
    assert os.listdir(home / "box") == ["final.txt"]
    expect(watcher.row("final.txt")).to_be_hidden()
    moved.get_by_role("button", name="Undo").click()
    expect(watcher.row("final.txt")).to_be_visible()
    assert tab.errors + watcher.errors == []


def make_kinds(home: Path) -> None:
    picture = Image.radial_gradient("L").convert("RGB")
    picture.save(home / "a.png")
    picture.save(home / "a.pdf")
    pillow_heif.from_pillow(picture.resize((64, 64))).save(home / "a.heic")
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">{SCRIPT}</svg>'
    (home / "a.svg").write_text(svg)
    (home / "a.md").write_text(f"### A title\n{SCRIPT}\n\n[here](javascript:alert(1))")
    (home / HOSTILE).write_text(SCRIPT)
    with wave.open(str(home / "a.wav"), "wb") as sound:
        sound.setparams((1, 2, 8000, 0, "NONE", ""))
        sound.writeframes(bytes(16_000))


def test_each_kind_of_file_is_shown_and_stays_data(office: Office) -> None:
    make_kinds(office.person("di"))
    tab = office.tab("di")
    page, viewer = tab.page, tab.page.get_by_role("dialog")
    for name, width in (("a.png", 256), ("a.heic", 64), ("a.svg", 9)):
        tab.open(name)
        expect(viewer.get_by_role("img")).to_have_js_property("naturalWidth", width)
        svg = viewer.get_by_role("img").get_attribute("src")
        page.keyboard.press("Escape")
    tab.open("a.wav")
    expect(viewer.locator("audio")).to_have_js_property("duration", 1)
    page.keyboard.press("Escape")
    with page.expect_response(re.compile("inline")) as pdf:
        tab.open("a.pdf")
    assert pdf.value.headers["content-type"] == "application/pdf"
    tab.button("Close").click()
    tab.open("a.md")
    expect(viewer.get_by_role("heading", name="A title")).to_be_visible()
    expect(viewer.locator("article script, article a[href]")).to_have_count(0)
    page.keyboard.press("Escape")
    tab.open(HOSTILE)
    expect(viewer.locator("pre")).to_have_text(SCRIPT)
    page.goto(str(svg))  # by itself, where its script would run
    assert (page.evaluate("origin"), tab.errors) == ("null", [])


def test_a_file_is_shared_with_a_person_and_by_link(office: Office) -> None:
    home = office.person("ed")
    office.person("flo")
    (home / HOSTILE).write_text("the offer")
    shutil.chown(home / HOSTILE, home.stat().st_uid)
    tab = office.tab("ed")
    tab.do("Share", HOSTILE)
    tab.page.get_by_label("Message").fill(SCRIPT)
    tab.page.get_by_label("Person or group").fill("flo")
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_role("list", name="Shared with")).to_contain_text("flo")
    tab.button("Create link").click()
    link = tab.page.get_by_label("Link", exact=True).input_value()

    flo = office.tab("flo")
    flo.page.get_by_role("link", name="Shared").click()
    flo.open(HOSTILE)
    expect(flo.page.locator("dialog pre")).to_have_text("the offer")
    stranger = office.tab()
    stranger.page.goto(link)
    expect(stranger.page.get_by_role("heading")).to_have_text(HOSTILE)
    expect(stranger.page.get_by_text(SCRIPT)).to_be_visible()
    with stranger.page.expect_download() as download:
        stranger.page.get_by_role("link", name="Download").click()
    assert Path(download.value.path()).read_text() == "the offer"

    given = tab.page.get_by_role("listitem").filter(has_text="Anyone with the link")
    given.get_by_role("button", name="Stop sharing").click()
    expect(given).to_be_hidden()
    assert stranger.page.request.get(link).status == 404
    assert tab.errors + flo.errors + stranger.errors == []


@pytest.mark.skipif(not AXE.exists(), reason="axe-core is not installed")
@pytest.mark.parametrize(("colours", "width"), [("light", 1100), ("dark", 390)])
def test_the_pages_suit_phones_and_screen_readers(office: Office, colours: Any, width: int) -> None:
    home = office.person(colours)
    make_kinds(home)
    shutil.chown(home / "a.md", home.stat().st_uid)
    tab = office.tab()
    page = tab.page
    page.emulate_media(color_scheme=colours)
    page.set_viewport_size({"width": width, "height": 700})
    page.goto("/login")
    tab.judge(f"{colours}-login")
    tab.log_in(colours)
    tab.row("a.md").get_by_role("checkbox").check()
    tab.judge(f"{colours}-files")
    tab.button("Share").click()
    tab.button("Create link").click()
    link = page.get_by_label("Link", exact=True).input_value()
    tab.judge(f"{colours}-share")
    for name, address in (("link", link), ("account", "/account")):
        page.goto(address)
        tab.judge(f"{colours}-{name}")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_folder_of_100_000_files_scrolls(office: Office) -> None:
    home = office.person("gus")
    for number in range(100_000):
        os.mknod(home / f"file {number}")
    tab = office.tab("gus")
    expect(tab.page.locator("#count")).to_have_text("100,000 items", timeout=300_000)
    tab.page.get_by_role("grid").press("End")
    expect(tab.row("file 99999")).to_be_in_viewport()
    assert tab.page.get_by_role("row").count() < 100
    tab.page.get_by_label("Filter").fill("e 5432")
    expect(tab.page.locator("#count")).to_have_text("11 items")
