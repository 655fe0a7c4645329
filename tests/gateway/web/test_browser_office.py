"""What an office does in Chromium: photos, search, working together, its login, administration."""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import signal
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Locator, expect

from dfs.gateway.web.admin.frame import TABS
from tests.gateway.web.browser import AXE, NEEDS, NODE_MODULES, PASSWORD, Office, Tab, give
from tests.local.driver import Local
from tests.support import documents
from tests.support.endpoints import free_port
from tests.support.images import landscape
from tests.support.programs import serving

pytestmark = NEEDS
long = pytest.mark.long
with_axe = pytest.mark.skipif(not AXE.exists(), reason="axe-core is not installed")
LOOKS = [("light", 1100), ("dark", 390), ("dark", 1100), ("light", 390)]
PROVIDER = NODE_MODULES / "oidc-provider/lib/index.js"


def enter(tab: Tab, field: Locator | str, text: str) -> None:
    """By the keyboard alone."""
    tab.reach(tab.page.get_by_label(field, exact=True).first if isinstance(field, str) else field)
    tab.page.keyboard.type(text)


def editor(tab: Tab, name: str) -> Locator:
    tab.do("Edit", name)
    expect(area := tab.page.get_by_label("Text", exact=True)).to_be_editable()
    return area


def test_two_browsers_on_two_gateways_type_while_a_mount_appends(office: Office) -> None:
    home = office.person("kim")
    (file := home / "minutes.md").write_text("start\n|\n|\n")
    give(home, file)
    with office.second_gateway() as other:
        tabs = office.tab("kim"), other.tab("kim")
        areas = [editor(tab, file.name) for tab in tabs]
        for line, tab in enumerate(tabs, 1):
            for key in ("Control+Home", *["ArrowDown"] * line):
                tab.page.keyboard.press(key)
        for number in range(12):
            for tab, word in zip(tabs, ("é", "😀"), strict=True):
                tab.page.keyboard.type(f"{word}{number} ", delay=40)
            with file.open("a") as appending:
                appending.write(f"line {number}\n")
        typed = ["".join(f"{word}{number} " for number in range(12)) + "|" for word in "é😀"]
        text = "\n".join(["start", *typed, *(f"line {number}" for number in range(12)), ""])
        for tab, area in zip(tabs, areas, strict=True):
            expect(area).to_have_value(text)
            expect(tab.page.locator("dialog [role=status]")).to_have_text("Saved")
            tab.close_dialog()
        assert (file.read_text(), tabs[0].errors + tabs[1].errors) == (text, [])
        assert os.listdir(home) == [file.name]


@long
def test_an_administrator_needs_no_shell(office: Office) -> None:
    office.person("lou", "--role", "admin")
    tab = office.tab("lou")
    page = tab.page
    tab.press(page.get_by_role("link", name="Admin"))
    tab.press(page.get_by_role("link", name="People"))
    enter(tab, "Name", "max\n")
    enter(tab, "Your password", f"{PASSWORD}\n")
    invited = office.tab()
    invited.page.goto(page.locator("code.secret").inner_text())
    for field in invited.page.locator("input[type=password]").all():
        field.fill(PASSWORD)
    invited.press("Set password")

    tab.press(page.get_by_role("link", name="Team folders"))
    enter(tab, "Name", "Design")
    enter(tab, "Members", "lou, max\n")
    expect(page.get_by_role("heading", name="/teams/Design")).to_be_visible()
    (office.local.mount / "teams/Design/plan.txt").write_text("the plan")
    invited = office.tab("max")
    invited.press(invited.page.get_by_role("link", name="Shared"))
    invited.open("Design")
    expect(invited.row("plan.txt")).to_be_visible()
    assert tab.errors + invited.errors == []


@long
def test_an_administrator_replaces_a_disk(office: Office, tmp_path: Path) -> None:
    local = Local(tmp_path)
    try:
        up = ("up", "--masters", 1, "--chunkservers", 3, "--web", "--mount", local.mount)
        [url] = re.findall(r"export DFS_WEB_URL='?([^'\s]+)", local.ok(*up))
        office = Office(local, url, office.browser)
        (file := office.person("lou", "--role", "admin") / "data").write_bytes(
            data := os.urandom(1 << 20)
        )
        with file.open() as written:
            os.fsync(written.fileno())
        tab = office.tab("lou")
        tab.page.goto("/admin/servers")
        disk = Path(tab.page.locator("li code").first.inner_text())
        os.kill(local.pids()["chunkserver", 1], signal.SIGKILL)
        local.until(lambda: ("chunkserver", 1) not in local.pids())
        shutil.rmtree(disk)
        disk.mkdir()
        local.ok(*up)

        def shows(address: str, text: str) -> bool:
            tab.page.goto(address)
            return text in tab.page.content()

        local.until(lambda: shows("/admin", "Something needs attention"))
        tab.judge("admin-degraded")
        local.until(lambda: shows("/admin/servers", "Accept the new disk"))
        tab.judge("admin-new-disk")
        tab.press(tab.page.get_by_role("button", name="Accept the new disk"))
        enter(tab, "Your password", f"{PASSWORD}\n")
        expect(tab.page.get_by_role("status")).to_be_visible()
        local.until(lambda: shows("/admin", "Everything works"))
        assert any(path.stat().st_size >= len(data) for path in disk.rglob("*"))
    finally:
        local("down", "--force", "--purge", "--yes")


@long
@pytest.mark.skipif(not PROVIDER.exists(), reason="oidc-provider is not installed")
def test_a_person_logs_in_through_a_provider_until_removed_there(
    office: Office, tmp_path: Path
) -> None:
    claims = {"preferred_username": "nina", "groups": ["Sales", "root"]}
    (people := tmp_path / "people.json").write_text(json.dumps({"4711": claims}))
    script, port = Path(__file__).with_name("provider.mjs"), free_port()
    back = f"{office.url}/login/with/corp/back"
    with serving(["node", script, PROVIDER, str(port), back, people], port):
        where = (f"--issuer=http://127.0.0.1:{port}", "--client-id=dfs", "--secret-stdin")
        how = ("--create-accounts", "--group=Sales=sales")
        office.dfs("user", "provider", "add", "corp", *where, *how, text="a secret")
        tab = office.tab()
        page = tab.page
        page.route(re.compile("^https:"), lambda route: route.abort())  # the provider's fonts
        page.goto("/")
        tab.press(page.get_by_role("link", name="Log in with corp"))
        page.locator("[name=login]").fill("4711")
        page.locator("[name=password]").fill("any")
        tab.button("Sign-in").click()
        tab.button("Continue").click()
        expect(page.get_by_text("offline access")).to_be_visible()
        tab.button("Continue").click()
        expect(page.get_by_role("heading", name="My files")).to_be_visible()
        [line] = (one for one in office.dfs("user", "list").splitlines() if "nina" in one)
        assert ("sales" in line, "root" in line) == (True, False), line
        office.dfs("user", "provider", "check")
        assert page.request.get("/api/v1/me").status == 200
        people.write_text("{}")
        office.dfs("user", "provider", "check")
        office.local.until(lambda: page.request.get("/api/v1/me").status == 401)
    office.dfs("user", "provider", "remove", "corp")


@long
@pytest.mark.timeout(900)
def test_a_folder_of_5000_photos_is_a_grid_that_scrolls(office: Office) -> None:
    (folder := office.person("ola") / "photos").mkdir()
    photos = [landscape(random.Random(seed), 400) for seed in range(20)]
    for number in range(5000):
        (folder / f"{number}.jpg").write_bytes(photos[number % 20])
    tab, fetched = office.tab("ola"), list[str]()
    tab.page.on("response", lambda one: "thumbnail" in one.url and fetched.append(one.url))
    tab.open("photos")
    expect(tab.page.locator("#count")).to_have_text("5,000 items")
    expect(tab.button("Show as a grid")).to_have_attribute("aria-pressed", "true")
    expect(tab.row("0.jpg").locator("img.loaded")).to_be_in_viewport()
    tab.page.get_by_role("grid").press("End")
    expect(tab.row("4999.jpg").locator("img.loaded")).to_be_in_viewport()
    assert (len(fetched) < 200, tab.page.get_by_role("row").count() < 100) == (True, True)


def furnish(office: Office, name: str) -> Path:
    """Make an administrator with some files."""
    home, chance = office.person(name, "--role", "admin"), random.Random(1)
    for folder in ("Photos", "Offers"):
        (home / folder).mkdir()
    for number in range(15):
        (home / f"Photos/IMG_{2040 + number}.jpg").write_bytes(landscape(chance, 900))
    (home / "Minutes.md").write_text("# Minutes\n\nThe offer for the harbour goes out on Friday.\n")
    (home / "Offers/Harbour.docx").write_bytes(documents.word("Our offer for the new harbour."))
    (home / "Old.txt").write_text("old")
    give(home, *home.rglob("*"))
    return home


@with_axe
@pytest.mark.parametrize(("colours", "width"), [pytest.param(*one, marks=long) for one in LOOKS])
def test_everyday_pages_suit_keys_phones_and_screen_readers(
    office: Office, tmp_path: Path, colours: Any, width: int
) -> None:
    home = furnish(office, name := f"{colours}{width}")
    tab, guest = office.tab(name), office.tab()
    page = tab.page
    for one in (tab, guest):
        one.page.emulate_media(color_scheme=colours)
        one.page.set_viewport_size({"width": width, "height": 700})
    links = {}
    for folder, action in (("Photos", "Create link"), ("Offers", "Request files")):
        tab.do("Share", folder)
        tab.press(action)
        links[folder] = page.get_by_label("Link", exact=True).input_value()
        tab.judge(f"{name}-share")
        tab.press("Change", "Shift+Tab")
        tab.judge(f"{name}-change")
        tab.press("Cancel")
        tab.close_dialog()
    guest.page.goto(links["Photos"])
    guest.page.wait_for_load_state("networkidle")
    guest.judge(f"{name}-link-photos")
    guest.press(guest.page.get_by_role("link", name="IMG_2040"))
    guest.page.wait_for_url("**/IMG_2040.jpg")
    guest.page.keyboard.press("ArrowRight")
    expect(guest.page.get_by_role("heading")).to_have_text("IMG_2041.jpg")
    guest.judge(f"{name}-link-photo")
    guest.page.goto(links["Offers"])
    (tmp_path / "Receipts/May").mkdir(parents=True)
    (tmp_path / "Receipts/May/taxi.txt").write_text("12.50")
    guest.drop_anywhere(tmp_path / "Receipts")
    expect(guest.page.get_by_text("Sent", exact=True)).to_be_visible()
    assert (home / "Offers/Receipts - May - taxi.txt").read_text() == "12.50"
    guest.page.reload()
    (sent := tmp_path / "Signed.txt").write_text("signed")
    guest.page.locator("#files").set_input_files(sent)
    expect(guest.page.get_by_text("Sent", exact=True)).to_be_visible()
    guest.judge(f"{name}-link-upload")
    assert (home / "Offers/Signed.txt").read_text() == "signed"
    for address in ("/nowhere", "/login/forgot"):
        guest.page.goto(address)
        guest.judge(f"{name}-{address.rpartition('/')[2]}")

    tab.press(page.get_by_role("button", name="Notices"), "Shift+Tab")
    expect(page.get_by_role("dialog")).to_contain_text("Signed.txt")
    tab.judge(f"{name}-notices")
    tab.close_dialog()
    tab.do("Comments", "Minutes.md")
    enter(tab, "Your comment", "Friday is <b>fine</b>.")
    tab.press("Comment")
    expect(page.get_by_role("list", name="Comments")).to_contain_text("<b>fine</b>")
    tab.judge(f"{name}-comments")
    tab.close_dialog()
    editor(tab, "Minutes.md")
    tab.judge(f"{name}-editor")
    tab.close_dialog()
    tab.select("Old.txt")
    page.keyboard.press("Shift+F10")
    tab.judge(f"{name}-menu")
    tab.press(page.get_by_role("menuitem", name="Delete"), "ArrowDown")
    tab.note("Deleted").get_by_label("Dismiss").click()
    tab.judge(f"{name}-files")
    look_around(tab, name)
    assert tab.errors + guest.errors == []


def look_around(tab: Tab, name: str) -> None:
    page = tab.page
    tab.open("Photos")
    expect(page.locator("img.loaded")).to_have_count(15)
    tab.judge(f"{name}-photos")
    page.get_by_role("grid").press("Enter")
    expect(page.locator("dialog img")).to_have_js_property("complete", True)
    tab.judge(f"{name}-photo")
    tab.close_dialog()
    tab.press(page.get_by_role("link", name="Files", exact=True), "Shift+Tab")
    expect(tab.row("Photos")).to_be_visible()
    enter(tab, page.get_by_role("searchbox", name="Search"), "harbour\n")
    expect(tab.row("Minutes.md").locator("mark")).to_have_text("harbour")
    tab.judge(f"{name}-search")
    tab.open("Harbour.docx")
    expect(page.locator("dialog article")).to_contain_text("Our offer")
    tab.judge(f"{name}-document")
    tab.close_dialog()
    tab.press(page.get_by_role("link", name="Shared"), "Shift+Tab")
    expect(tab.row("Offers")).to_be_visible()
    tab.judge(f"{name}-shared")
    tab.press(page.get_by_role("link", name="Trash"))
    tab.press("Empty the trash")
    tab.judge(f"{name}-trash")
    tab.press("Delete for good")
    expect(page.locator("#empty")).to_be_visible()


@with_axe
@pytest.mark.parametrize(("colours", "width"), [pytest.param(*one, marks=long) for one in LOOKS])
def test_administrators_pages_suit_phones_and_screen_readers(
    office: Office, colours: Any, width: int
) -> None:
    office.dfs("audit", "on")
    furnish(office, name := f"admin-{colours}{width}")
    office.dfs("user", "set", name, "--groups", team := f"team-{name}")
    office.dfs("user", "folder", f"/teams/{name}", "--group", team)
    office.dfs("snapshot", "create", name)
    tab = office.tab(name)
    tab.page.emulate_media(color_scheme=colours)
    tab.page.set_viewport_size({"width": width, "height": 700})
    for path in (*TABS, f"people/{name}"):
        assert tab.page.goto(f"/admin/{path}".rstrip("/")).ok
        tab.judge(f"{name}-{path.replace('/', '-') or 'overview'}")
    tab.press("New password link")
    expect(tab.page.get_by_label("Your password")).to_be_focused()
    tab.judge(f"{name}-confirm")


@long
def test_rows_are_dragged_and_system_files_are_hidden(office: Office) -> None:
    home = furnish(office, "pia")
    (home / ".DS_Store").touch()
    tab = office.tab("pia")
    expect(tab.row("Offers")).to_contain_text(re.compile(r"\d+\sB"))
    expect(tab.row(".DS_Store")).to_be_hidden()
    tab.press("Show 1 system file")
    expect(tab.row(".DS_Store")).to_be_visible()
    tab.row("Old.txt").drag_to(tab.row("Offers"))
    tab.note("Moved “Old.txt”")
    assert ((home / "Offers/Old.txt").read_text(), tab.errors) == ("old", [])
