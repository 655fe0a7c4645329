"""The pages in Chromium, with a real cluster and a mount of the same files."""

import filecmp
import os
import random
import re
import subprocess
import time
import wave
from pathlib import Path
from typing import Any

import pytest
from PIL import Image
from playwright.sync_api import Route, expect

from dfs.gateway.accounts.second_factor import code_at
from tests.gateway.web.browser import AXE, NEEDS, OURS, PASSWORD, Office, Tab, give
from tests.support.images import HEIC

HOSTILE = '<img src=x onerror=alert(1)> "it\'s" & שלום.html'
SCRIPT = "<script>alert(document.cookie)</script>"

pytestmark = NEEDS


@pytest.mark.long(
    covered_by="test_login.py::test_with_a_second_factor_neither_password_nor_invitation_is_enough"
)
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


def make_large(path: Path, mib: int) -> None:
    """Each MiB begins with bytes of its own. The rest is a hole, which costs nothing to make."""
    chance = random.Random(mib)
    with path.open("wb") as file:
        for at in range(mib):
            os.pwrite(file.fileno(), chance.randbytes(4096), at << 20)
        file.truncate(mib << 20)


def are_equal(one: Path, other: Path) -> bool:
    """Many times faster than `filecmp`."""
    return subprocess.run(["cmp", one, other], check=False).returncode == 0


def test_a_dropped_folder_waits_for_the_network(office: Office, tmp_path: Path) -> None:
    home, tab = office.person("bea"), office.tab("bea")
    (file := tmp_path / "photos/inner/a.txt").parent.mkdir(parents=True)
    file.write_text("text")
    os.utime(file, (10**9, 10**9))
    tab.page.route(uploads := re.compile("on_conflict="), lambda route: route.abort())
    tab.drop(tmp_path / "photos")
    tab.note("Waiting for the server")
    tab.page.unroute(uploads)
    tab.note("Uploaded 1 file")
    arrived = home / "photos/inner/a.txt"
    assert (arrived.read_text(), arrived.stat().st_mtime, tab.errors) == ("text", 10**9, [])


@pytest.mark.long(covered_by="test_a_dropped_folder_waits_for_the_network")
@pytest.mark.timeout(900)
def test_a_dropped_folder_arrives_although_the_network_fails(
    office: Office, tmp_path: Path
) -> None:
    home, folder = office.person("bo"), tmp_path / "photos"
    (folder / "inner").mkdir(parents=True)
    names = [f"{'inner/' * (number % 2)}{number}.txt" for number in range(150)]
    for name in names:
        (folder / name).write_text(name)
    os.utime(folder / "0.txt", (10**9, 10**9))
    make_large(folder / "large", 96)
    tab = office.tab("bo")
    tab.drop(folder)
    tab.note(r"Uploading: [1-9]")
    tab.page.context.set_offline(True)
    tab.note("Waiting for the server")
    tab.page.context.set_offline(False)
    tab.note(r"Uploaded 151 files\.", 600_000)
    _, different, missing = filecmp.cmpfiles(folder, home / "photos", names, False)
    assert (different, missing, tab.errors) == ([], [], [])
    assert are_equal(folder / "large", home / "photos/large")
    assert (home / "photos/0.txt").stat().st_mtime == 10**9


def test_a_lost_answer_makes_neither_a_question_nor_a_duplicate(
    office: Office, tmp_path: Path
) -> None:
    home, tab = office.person("hal"), office.tab("hal")
    (note := tmp_path / "é.txt").write_text("text")

    def lose_answer(route: Route) -> None:
        assert route.fetch(post_data="text", headers=route.request.all_headers() | OURS).ok
        route.abort()

    tab.page.route(re.compile("on_conflict=fail"), lose_answer, times=1)
    tab.drop(note)
    tab.note("Uploaded 1 file").get_by_label("Dismiss").click()
    tab.page.route(re.compile("on_conflict=keep_both"), lose_answer, times=1)
    tab.drop(note)
    tab.press("Keep both")
    tab.note("Uploaded 1 file")
    assert (sorted(os.listdir(home)), tab.errors) == (["é (2).txt", "é.txt"], [])


def test_a_large_upload_gives_way_and_keeps_its_pieces(office: Office, tmp_path: Path) -> None:
    home, tab, sent = office.person("ivy"), office.tab("ivy"), list[str]()
    make_large(large := tmp_path / "large", 9)
    (urgent := tmp_path / "urgent").write_text("now")
    tab.page.on("request", lambda request: sent.append(request.url))
    tab.page.route(last := re.compile(r"/upload/[^/]+/1$"), lambda _: None, times=1)  # it hangs
    with tab.page.expect_request(last):
        tab.drop(large)
    tab.drop(urgent)
    tab.note("Waiting for the upload before").get_by_text("Cancel").click()
    tab.note("Uploaded 0 files, then cancelled")
    tab.press("Pause")
    tab.drop(urgent)
    tab.note("Uploaded 1 file").get_by_label("Dismiss").click()

    tab.page.route(re.compile("/complete"), lambda route: route.fulfill(status=500), times=1)
    tab.press("Resume")
    tab.note("1 failed")
    (home / "large").write_text("of somebody else")
    tab.press("Try again")
    tab.press("Keep both")
    tab.note("Uploaded 1 file")
    assert are_equal(large, home / "large (2)")
    assert (sum(url.endswith("/0") for url in sent), tab.errors) == (1, [])


def test_files_are_renamed_deleted_and_brought_back(office: Office, tmp_path: Path) -> None:
    home = office.person("cy")
    tab, watcher = office.tab("cy"), office.tab("cy")
    keys = tab.page.keyboard
    (draft := tmp_path / "draft.txt").write_text("first")
    tab.pick("Upload files", draft)
    tab.note("Uploaded 1 file")
    expect(watcher.row("draft.txt")).to_be_visible()
    draft.write_text("second")
    tab.pick("Upload files", draft)
    tab.press("Replace")
    expect(watcher.row("draft.txt")).to_contain_text("6 B")
    tab.do("Versions", "draft.txt")
    tab.press("Restore")
    tab.note("Restored the version")
    assert (home / "draft.txt").read_text() == "first"
    expect(tab.row("draft.txt")).to_contain_text("5 B")
    keys.press("Control+z")
    tab.note("Restored “draft.txt”")
    assert (home / "draft.txt").read_text() == "second"

    expect(tab.row("draft.txt")).to_contain_text("6 B")
    tab.select("draft.txt")
    for key in ("F2", "Control+a"):
        keys.press(key)
    keys.type("final.txt\n")
    expect(watcher.row("final.txt")).to_be_visible()
    expect(tab.page.locator("dialog")).to_have_count(0)
    keys.press("Delete")
    tab.note("Deleted “final.txt”")
    assert os.listdir(home) == []
    expect(tab.row("final.txt")).to_be_hidden()
    keys.press("Control+z")
    tab.note("Restored “final.txt”")
    assert (home / "final.txt").read_text() == "second"

    tab.do("Delete", "final.txt")
    tab.note("Deleted “final.txt”")
    tab.press(tab.page.get_by_role("link", name="Trash"))
    expect(tab.page.get_by_role("heading", name="Trash")).to_be_visible()
    tab.do("Restore", "final.txt")
    tab.press(tab.page.locator(".note", has_text="Restored").get_by_text("Undo"))
    office.local.until(lambda: os.listdir(home) == [])

    # It lists the folder again, rather than ask for an hour of news.
    with watcher.page.context, watcher.page.expect_request(re.compile("/children")):
        watcher.page.clock.set_system_time(time.time() + 3600)
        watcher.page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    assert tab.errors + watcher.errors == []


def move_into_box(tab: Tab, name: str) -> None:
    tab.do("Move", name)
    tab.press(tab.page.get_by_role("dialog").get_by_role("button", name="box"), "ArrowDown")
    expect(tab.page.get_by_role("navigation", name="Destination")).to_contain_text("box")
    tab.press("Move here")


def test_a_move_is_undone_and_nothing_is_destroyed_unasked(office: Office) -> None:
    home = office.person("jo")
    for folder in (home / "art", home / "box", home / "box/art"):
        folder.mkdir()
        (folder / "a.txt").write_text(folder.name)
    (home / "a.txt").write_text("mine")
    os.link(home / "a.txt", home / "art/link")  # this name has the same id, and stays
    give(home, *home.rglob("*"))
    tab = office.tab("jo")
    move_into_box(tab, "a.txt")
    tab.press("Keep both")
    tab.note("Moved “a.txt”")
    assert (home / "box/a (2).txt").read_text() == "mine"
    tab.page.keyboard.press("Control+z")
    expect(tab.button("Undo")).to_be_hidden()
    tab.note("Moved “a")
    assert sorted(os.listdir(home)) == ["a.txt", "art", "box"]

    move_into_box(tab, "art")
    expect(tab.button("Keep both")).to_be_visible()
    expect(tab.button("Replace")).to_be_hidden()
    tab.close_dialog()

    config = f"--config={office.local.root}/client.toml"
    assert office.local.dfs("trash", "keep", "/home/jo", "--days", 0, config).returncode == 0
    tab.do("Delete", "art")
    expect(tab.button("Cancel")).to_be_focused()
    tab.close_dialog()
    tab.do("Delete", "box")
    tab.press("Delete for good")
    tab.note("Deleted “box”")
    assert (sorted(os.listdir(home)), tab.errors) == (["a.txt", "art"], [])


def make_kinds(home: Path) -> None:
    picture = Image.radial_gradient("L").convert("RGB")
    picture.save(home / "a.png")
    picture.save(home / "a.pdf")
    (home / "a.heic").write_bytes(HEIC)
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">{SCRIPT}</svg>'
    (home / "a.svg").write_text(svg)
    (home / "a.md").write_text(f"### A title\n{SCRIPT}\n\n[here](javascript:alert(1))")
    (home / HOSTILE).write_text(SCRIPT)
    (home / "invoice\u202efdp.exe").write_text("one\ntwo")
    with wave.open(str(home / "a.wav"), "wb") as sound:
        sound.setparams((1, 2, 8000, 0, "NONE", ""))
        sound.writeframes(bytes(16_000))


def test_each_kind_of_file_is_shown_and_stays_data(office: Office) -> None:
    make_kinds(office.person("di"))
    tab = office.tab("di")
    page, viewer = tab.page, tab.page.get_by_role("dialog")
    for name, width in (("a.png", 256), ("a.heic", 400), ("a.svg", 9)):
        tab.open(name)
        expect(viewer.get_by_role("img")).to_have_js_property("naturalWidth", width)
        svg = viewer.get_by_role("img").get_attribute("src")
        tab.close_dialog()
    tab.open("a.svg")
    page.keyboard.press("ArrowRight")
    expect(viewer.locator("audio")).to_have_js_property("duration", 1)
    tab.reach(viewer.locator("audio"))
    tab.close_dialog()
    with page.expect_response(re.compile("inline")) as pdf:
        tab.open("a.pdf")
    assert pdf.value.headers["content-type"] == "application/pdf"
    tab.press("Close", "Shift+Tab")
    tab.open("a.md")
    expect(viewer.get_by_role("heading", name="A title")).to_be_visible()
    expect(viewer.locator("article script, article a[href]")).to_have_count(0)
    tab.close_dialog()
    tab.row("invoice_fdp.exe").get_by_role("button", name="invoice_fdp.exe").click()
    expect(viewer.get_by_role("heading")).to_have_text("invoice_fdp.exe")
    assert viewer.locator("pre").text_content() == "one\ntwo"
    tab.close_dialog()
    tab.open(HOSTILE)
    expect(viewer.locator("pre")).to_have_text(SCRIPT)
    page.goto(str(svg))  # by itself, where its script would run
    assert (page.evaluate("origin"), tab.errors) == ("null", [])


def test_a_file_is_shared_with_a_person_and_by_link(office: Office, tmp_path: Path) -> None:
    home = office.person("ed")
    office.person("flo")
    (home / HOSTILE).write_text("the offer")
    give(home, home / HOSTILE)
    tab = office.tab("ed")
    tab.do("Share", HOSTILE)
    for label, text in (("Permission", "E"), ("Message", SCRIPT), ("Person or group", "flo\n")):
        tab.reach(tab.page.get_by_label(label), "Shift+Tab" if label == "Permission" else "Tab")
        tab.page.keyboard.type(text)
    expect(tab.page.get_by_role("list", name="Shared with")).to_contain_text("flo")
    tab.reach(tab.page.get_by_label("Link password"))
    tab.page.keyboard.type(f"{PASSWORD}\n")
    expect(tab.page.get_by_label("Link", exact=True)).to_be_focused()
    link = tab.page.get_by_label("Link", exact=True).input_value()

    flo = office.tab("flo")
    flo.press(flo.page.get_by_role("link", name="Shared"))
    flo.open(HOSTILE)
    expect(flo.page.locator("dialog pre")).to_have_text("the offer")
    flo.close_dialog()
    (answer := tmp_path / "answer.html").write_text("the answer")
    flo.pick("Upload new version", answer)
    expect(flo.row(HOSTILE)).to_contain_text("10 B")
    assert (home / HOSTILE).read_text() == "the answer"

    stranger = office.tab()
    stranger.page.goto(link)
    expect(stranger.page.get_by_label("Password")).to_be_focused()
    stranger.page.keyboard.type(f"{PASSWORD}\n")
    expect(stranger.page.get_by_role("heading")).to_have_text(HOSTILE)
    expect(stranger.page.get_by_text(SCRIPT)).to_be_visible()
    with stranger.page.expect_download() as download:
        stranger.press(stranger.page.get_by_role("link", name="Download"))
    assert Path(download.value.path()).read_text() == "the answer"

    given = tab.page.get_by_role("listitem").filter(has_text="Anyone with the link")
    tab.press(given.get_by_role("button", name="Change"))
    tab.page.get_by_label("KiB per second").fill("512")
    tab.page.get_by_label("Download limit").fill("1")
    tab.page.keyboard.press("Enter")
    expect(given).to_contain_text("1 of 1 download, 512")
    assert stranger.page.request.get(f"{link}?download").status == 410
    tab.press(given.get_by_role("button", name="Stop sharing"))
    expect(given).to_be_hidden()
    assert stranger.page.request.get(link).status == 404
    assert tab.errors + flo.errors + stranger.errors == []


@pytest.mark.skipif(not AXE.exists(), reason="axe-core is not installed")
@pytest.mark.parametrize(
    ("colours", "width"), [pytest.param("light", 1100, marks=pytest.mark.long), ("dark", 390)]
)
def test_the_pages_suit_phones_and_screen_readers(office: Office, colours: Any, width: int) -> None:
    home = office.person(colours)
    make_kinds(home)
    give(home, home / "a.md")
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


@pytest.mark.parametrize(
    ("files", "matches"),
    [(600, "1 item"), pytest.param(12_000, "11 items", marks=pytest.mark.long)],
)
@pytest.mark.timeout(900)
def test_a_large_folder_scrolls(office: Office, files: int, matches: str) -> None:
    office.fill(office.person(f"gus{files}"), (f"file {number}" for number in range(files)))
    tab = office.tab(f"gus{files}")
    expect(tab.page.locator("#count")).to_have_text(f"{files:,} items", timeout=300_000)
    tab.page.get_by_role("grid").press("End")
    expect(tab.row(f"file {files - 1}")).to_be_in_viewport()
    assert tab.page.get_by_role("row").count() < 100
    tab.button("Name").click()
    expect(tab.row(f"file {files - 1}")).to_have_attribute("aria-rowindex", "2")
    if files > 10_000:
        tab.page.get_by_role("grid").press("Control+a")
        tab.button("Download").click()
        tab.note("One download takes up to 10,000 items")
        tab.page.get_by_role("grid").press("Escape")
    tab.page.get_by_label("Filter").fill("e 543")
    expect(tab.page.locator("#count")).to_have_text(matches)


def test_the_viewer_knows_old_encodings_and_goes_with_back(office: Office) -> None:
    home, text = office.person("tess"), "Grüße für 5 €"
    (folder := home / "texts").mkdir()
    names = {"a.txt": "cp1252", "b.txt": "utf-16", "c.md": "cp1252", "d.md": "utf-16"}
    for name, encoding in names.items():
        (folder / name).write_text(text, encoding)
    tab = office.tab("tess")
    tab.open("texts")
    for name in names:
        tab.open(name)
        expect(tab.page.locator("dialog article")).to_have_text(text)
        tab.page.go_back()
        expect(tab.page.locator("dialog")).to_have_count(0)
    for name in ("a.txt", "b.txt"):
        tab.open(name)
        tab.close_dialog()
    tab.page.evaluate("history.back()")  # one step, though viewers were open
    expect(tab.row("texts")).to_be_visible()
    assert tab.errors == []


def test_a_shared_folder_takes_copies_and_its_owner_ends_a_readers_link(office: Office) -> None:
    home, other = office.person("vera"), office.person("ugo")
    (folder := home / "common").mkdir()
    make_kinds(other)
    give(home, folder)
    vera, ugo = office.tab("vera"), office.tab("ugo")
    vera.do("Share", "common")
    vera.page.get_by_label("Permission").select_option("edit")
    vera.page.get_by_label("Person or group").fill("ugo")
    vera.button("Share").click()
    expect(vera.page.get_by_role("list", name="Shared with")).to_contain_text("ugo")
    vera.close_dialog()
    ugo.do("Copy", "a.wav")
    ugo.button("Shared").click()
    ugo.button("common").click()
    if AXE.exists():
        ugo.judge("copy-to-shared")
    ugo.press("Copy here")
    ugo.note("Copied “a.wav”")

    home.chmod(0o755)
    file = ugo.page.request.get("/api/v1/files?path=/home/vera/common").json()
    made = ugo.page.request.post(
        f"/api/v1/files/{file['file_id']}/share", data={"link": True}, headers=OURS
    )
    link, stranger = made.json()["shares"][0]["url"], office.tab()
    stranger.page.goto(f"{link}/a.wav")
    stranger.page.get_by_role("link", name="Open").click()
    expect(stranger.page.locator("video")).to_have_js_property("duration", 1)

    vera.open("common")
    vera.do("Share", "a.wav")
    his = vera.page.get_by_role("listitem").filter(
        has_text="shared by ugo with the folder “common”"
    )
    expect(his).to_be_visible()
    if AXE.exists():
        vera.judge("shared-by-others")
    his.get_by_role("button", name="Stop sharing").click()
    expect(his).to_be_hidden()
    assert (stranger.page.request.get(link).status, vera.errors + ugo.errors) == (404, [])
