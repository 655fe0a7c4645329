"""What an office does in Chromium: photos, search, working together, its login, administration."""

import json
import os
import random
import re
import shutil
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import expect

import dfs
from dfs.gateway.web.admin.frame import TABS
from tests.gateway.web.browser import (
    LOOKS,
    NEEDS,
    NODE_MODULES,
    OURS,
    PASSWORD,
    WITH_AXE,
    WITH_CODEMIRROR,
    Office,
    Tab,
    give,
)
from tests.local.driver import Local
from tests.support import documents
from tests.support.endpoints import free_port
from tests.support.images import landscape
from tests.support.programs import serving
from tests.support.web_shares import LOCK

pytestmark = NEEDS
long = pytest.mark.long
PROVIDER = NODE_MODULES / "oidc-provider/lib/index.js"


@WITH_CODEMIRROR
def test_colleagues_have_their_own_undo_and_cursors_through_a_rename(office: Office) -> None:
    home = office.person("ray")
    office.person("sue", "--full-name=<b>Süe 李")
    (file := home / "plan.txt").write_text("Monday\nTuesday")
    give(home, file)
    ray = office.tab("ray")
    found = ray.page.request.get("/api/v1/files?path=/home/ray/plan.txt").json()
    terms = {"users": ["sue"], "permission": "edit"}
    ray.page.request.post(f"/api/v1/files/{found['file_id']}/share", data=terms, headers=OURS)
    sue = office.tab("sue", "/#/shared")
    for tab in (ray, sue):
        tab.edit(file.name)
    ray.keys("Control+End", "Shift+Home", "W")
    office.local.until(lambda: file.read_text() == "Monday\nW")
    sue.page.keyboard.type("😀")
    sue.keys("Shift+End")
    expect(ray.page.locator(".selected-by-other")).to_have_text("Monday")
    expect(ray.page.locator(".caret")).to_have_text("<b>Süe 李")

    file = file.rename(home / "<i>week.txt")
    expect(sue.page.get_by_role("dialog").get_by_role("heading")).to_have_text(file.name)
    ray.keys("Control+z", "Control+z")  # the second has nothing to undo
    sue.expect_text("😀Monday\nTuesday")
    sue.keys("Control+z")
    ray.keys("Control+y")
    ray.expect_text("Monday\nW")
    ray.keys("End", "e")
    office.local.until(lambda: file.read_text() == "Monday\nWe")
    sue.press("Close", "Shift+Tab")
    expect(ray.page.locator(".caret")).to_have_count(0)
    assert ray.errors + sue.errors == []


@long(
    covered_by=(
        "test_colleagues_have_their_own_undo_and_cursors_through_a_rename",
        "test_editing.py::test_nothing_is_lost_or_doubled_while_savers_die",
    )
)
@WITH_CODEMIRROR
def test_two_browsers_on_two_gateways_type_while_a_mount_appends(office: Office) -> None:
    home = office.person("kim")
    (file := home / "minutes.md").write_text("start\n|\n|\n")
    give(home, file)
    with office.second_gateway() as other:
        tabs = office.tab("kim"), other.tab("kim")
        for line, tab in enumerate(tabs, 1):
            tab.edit(file.name)
            for key in ("Control+Home", *["ArrowDown"] * line):
                tab.page.keyboard.press(key)
        for number in range(6):
            for tab, word in zip(tabs, ("é", "😀"), strict=True):
                tab.page.keyboard.type(f"{word}{number} ", delay=40)
            with file.open("a") as appending:
                appending.write(f"line {number}\n")
        typed = ["".join(f"{word}{number} " for number in range(6)) + "|" for word in "é😀"]
        text = "\n".join(["start", *typed, *(f"line {number}" for number in range(6)), ""])
        for tab in tabs:
            tab.expect_text(text)
            expect(tab.page.locator("dialog [role=status]")).to_contain_text("Saved")
            tab.close_dialog()
        assert (file.read_text(), tabs[0].errors + tabs[1].errors) == (text, [])
        assert os.listdir(home) == [file.name]


@long(
    covered_by=("test_admin.py::test_grave_actions_ask_again_and_all_are_recorded", "test_login.py")
)
def test_an_administrator_needs_no_shell(office: Office) -> None:
    office.person("lou", "--role", "admin")
    tab = office.tab("lou")
    page = tab.page
    tab.press(page.get_by_role("link", name="Admin"))
    tab.press(page.get_by_role("link", name="People"))
    tab.enter("Name", "max\n")
    tab.enter("Your password", f"{PASSWORD}\n")
    invited = office.tab()
    invited.page.goto(page.locator("code.secret").inner_text())
    for field in invited.page.locator("input[type=password]").all():
        field.fill(PASSWORD)
    invited.press("Set password")

    tab.press(page.get_by_role("link", name="Team folders"))
    tab.enter("Name", "Design")
    tab.enter("Members", "lou, max\n")
    expect(page.get_by_role("heading", name="/teams/Design")).to_be_visible()
    (office.local.mount / "teams/Design/plan.txt").write_text("the plan")
    invited = office.tab("max")
    invited.press(invited.page.get_by_role("link", name="Shared"))
    invited.open("Design")
    expect(invited.row("plan.txt")).to_be_visible()
    assert tab.errors + invited.errors == []


@long(covered_by="test_admin.py::test_a_new_disk_is_accepted")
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
        tab.enter("Your password", f"{PASSWORD}\n")
        expect(tab.page.get_by_role("status")).to_be_visible()
        local.until(lambda: shows("/admin", "Everything works"))
        assert any(path.stat().st_size >= len(data) for path in disk.rglob("*"))
    finally:
        local("down", "--force", "--purge", "--yes")


@long(covered_by="test_open_id.py")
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


@long(
    covered_by=(
        "test_everyday_pages_suit_keys_phones_and_screen_readers",
        "test_browser.py::test_a_large_folder_scrolls",
    )
)
@pytest.mark.timeout(900)
def test_a_folder_of_1500_photos_is_a_grid_that_scrolls(office: Office) -> None:
    (folder := office.person("ola") / "photos").mkdir()
    photos = [landscape(random.Random(seed), 400) for seed in range(20)]
    for number in range(1500):
        (folder / f"{number}.jpg").write_bytes(photos[number % 20])
    tab, fetched = office.tab("ola"), list[str]()
    tab.page.on("response", lambda one: "thumbnail" in one.url and fetched.append(one.url))
    tab.open("photos")
    expect(tab.page.locator("#count")).to_have_text("1,500 items")
    expect(tab.button("Show as a grid")).to_have_attribute("aria-pressed", "true")
    expect(tab.row("0.jpg").locator("img.loaded")).to_be_in_viewport()
    tab.page.get_by_role("grid").press("End")
    expect(tab.row("1499.jpg").locator("img.loaded")).to_be_in_viewport()
    assert (len(fetched) < 200, tab.page.get_by_role("row").count() < 100) == (True, True)


def furnish(office: Office, name: str, photos: int = 0) -> Path:
    """Make an administrator with some files."""
    home, chance = office.person(name, "--role", "admin"), random.Random(1)
    for folder in ("Photos", "Offers"):
        (home / folder).mkdir()
    for number in range(photos):
        (home / f"Photos/IMG_{2040 + number}.jpg").write_bytes(landscape(chance, 900))
    (home / "Minutes.md").write_text("# Minutes\n\nThe offer for the harbour goes out on Friday.\n")
    (home / "Offers/Harbour.docx").write_bytes(documents.word("Our offer for the new harbour."))
    (home / "Old.txt").write_text("old")
    give(home, *home.rglob("*"))
    return home


@pytest.mark.long_except("light-1100")
@WITH_AXE
@pytest.mark.parametrize(("colours", "width"), LOOKS)
@pytest.mark.timeout(900)
def test_everyday_pages_suit_keys_phones_and_screen_readers(
    office: Office, tmp_path: Path, colours: Any, width: int
) -> None:
    home = furnish(office, name := f"{colours}{width}", photos=15)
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
    tab.enter("Your comment", "Friday is <b>fine</b>.")
    tab.press("Comment")
    expect(page.get_by_role("list", name="Comments")).to_contain_text("<b>fine</b>")
    tab.judge(f"{name}-comments")
    tab.close_dialog()
    tab.do("Edit", "Minutes.md")
    expect(page.get_by_label("Text", exact=True)).to_be_editable()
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
    tab.enter(page.get_by_role("searchbox", name="Search"), "harbour\n")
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


@pytest.mark.long_except("dark-390")
@WITH_AXE
@pytest.mark.parametrize(("colours", "width"), LOOKS)
def test_administrators_pages_suit_phones_and_screen_readers(
    office: Office, colours: Any, width: int
) -> None:
    office.dfs("audit", "on")
    furnish(office, name := f"admin-{colours}{width}")
    office.dfs("user", "set", name, "--groups", team := f"team-{name}")
    office.dfs("user", "folder", f"/teams/{name}", "--group", team)
    office.dfs("snapshot", "create", name)
    tab = office.tab(name, "/admin")
    tab.page.emulate_media(color_scheme=colours)
    tab.page.set_viewport_size({"width": width, "height": 700})
    for path in (*TABS, f"people/{name}"):
        assert tab.page.goto(f"/admin/{path}".rstrip("/")).ok
        tab.judge(f"{name}-{path.replace('/', '-') or 'overview'}")
    tab.press("New password link")
    expect(tab.page.get_by_label("Your password")).to_be_focused()
    tab.judge(f"{name}-confirm")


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


@contextmanager
def writing(config: Path) -> Iterator[None]:
    """A client writes meanwhile, as fast as its credential allows."""
    done = threading.Event()

    def write() -> None:
        with dfs.connect(config) as fs:
            for _ in range(1000):
                with fs.replace("/data") as file:
                    file.write(os.urandom(1 << 20))
                if done.is_set():
                    return

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
        writer.result()


@long(
    covered_by=(
        "test_administrators_pages_suit_phones_and_screen_readers",
        "test_admin.py::test_a_credential_is_listed_and_revoked",
    )
)
@WITH_AXE
def test_a_busy_tenant_is_found_and_revoked(
    office: Office, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)  # for the key files
    office.dfs("volume", "create", volume := "/tenants/<b>acme")
    rights = f"--volume={volume}", "--bytes-per-s=1M"
    office.dfs("credential", "create", "build", *rights, "--client-config=client.toml")
    office.dfs("credential", "create", "grafana", "--role=monitor")
    furnish(office, "quinn")
    tab = office.tab("quinn", "/admin/load")
    page = tab.page
    tab.press(page.get_by_role("link", name="Keep updating"))
    tab.reach(stop := page.get_by_role("link", name="Stop updating"))
    with writing(tmp_path / "client.toml"):
        expect(page.locator("section", has_text="Data of volumes")).to_contain_text(volume)
        expect(stop).to_be_focused()
        page.context.set_offline(True)
    expect(page.get_by_role("alert")).to_contain_text("out of date")
    tab.judge_in_both_looks("load")
    page.context.set_offline(False)
    expect(page.get_by_role("alert")).to_be_hidden()

    office.dfs("usage")  # an earlier test may have left an old count
    tab.press(page.get_by_role("link", name="Usage"), "Shift+Tab")
    expect(page.locator("section", has_text="By volume")).to_contain_text(volume)
    expect(page.locator("section", has_text="By owner")).to_contain_text("quinn")
    tab.judge_in_both_looks("usage")

    tab.press(page.get_by_role("link", name="Credentials"))
    tab.press("Revoke: build")
    tab.enter("Your password", f"{PASSWORD}\n")
    expect(page.get_by_role("listitem").filter(has_text=volume)).to_contain_text("revoked")
    tab.judge_in_both_looks("credentials")
    with pytest.raises(OSError, match="revoked"):
        dfs.connect(tmp_path / "client.toml")
    assert tab.errors == []


@WITH_AXE
@pytest.mark.timeout(600)
def test_a_day_from_the_start_page_to_a_handover(office: Office) -> None:
    home = furnish(office, "tom")
    office.person("uma", "--full-name=Uma Çelik")
    kinds = {
        "Budget.xlsx": "sheet",
        "Contract.pdf": "pdf",
        "Letter.docx": "writing",
        "<i>Talk.pptx": "slides",
    }
    for name in kinds:
        (home / name).write_bytes(bytes(20_000))
        give(home, home / name)
    office.dfs("quota", "set", "/home/tom", "--bytes=1500M")
    tab = office.tab("tom")
    page = tab.page
    free = page.locator("#space").inner_text().removesuffix(" free")
    page.goto("/account")
    expect(page.get_by_role("main")).to_contain_text(f"{free} of 1.5 GiB are free")
    tab.enter("Full name", "Tom Müller <b>\n")
    expect(page.get_by_role("heading", level=1)).to_have_text("Tom Müller <b>")
    tab.judge_in_both_looks("account")
    tab.press(page.get_by_role("link", name="Connect a device"))
    tab.enter("Name of the device", "Desk\n")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    tab.press("Copy the password")
    expect(page.get_by_text("Copied")).to_be_visible()
    login = {"authorization": "Bearer " + page.evaluate("navigator.clipboard.readText()")}
    assert page.request.fetch("/dav/Budget.xlsx", method="LOCK", data=LOCK, headers=login).ok
    tab.judge_in_both_looks("connect")
    tab.press(page.get_by_role("link", name="Synced folder"), "Shift+Tab")
    expect(page.get_by_text(f"dfs drive login {office.url}")).to_be_visible()
    tab.judge_in_both_looks("laptop")

    page.goto("/admin/people/uma")
    tab.enter(page.get_by_label("Give the files"), "tom")
    tab.judge_in_both_looks("person")
    tab.press("Hand over")
    tab.enter("Your password", f"{PASSWORD}\n")
    expect(page.get_by_role("status")).to_contain_text("/home/Files of uma")
    page.goto("/admin/people")
    tab.judge_in_both_looks("people")

    page.goto("/")
    expect(page.get_by_role("region", name="Team folders")).to_contain_text("Files of uma")
    expect(page.get_by_role("region", name="Recent")).to_contain_text("<i>Talk.pptx")
    for name, kind in kinds.items():
        expect(tab.row(name).locator(f".icon.{kind}")).to_be_visible()
    expect(tab.row("Budget.xlsx").get_by_label("Locked by Tom Müller <b>")).to_be_visible()
    tab.do("Comments", "Budget.xlsx")
    tab.enter("Your comment", "Is this final?")
    tab.press("Comment")
    expect(page.get_by_role("list", name="Comments")).to_contain_text("Tom Müller <b>")
    tab.judge_in_both_looks("comments")
    tab.close_dialog()
    expect(tab.row("Budget.xlsx").get_by_label("1 comment")).to_be_visible()
    tab.do("Favourite", "Minutes.md")
    favourite = page.get_by_role("region", name="Favourites").get_by_role("link", name="Minutes")
    expect(favourite).to_be_visible()
    tab.judge_in_both_looks("start")
    tab.press(favourite, "Shift+Tab")
    expect(page.locator("dialog article")).to_contain_text("goes out on Friday")
    tab.close_dialog()
    tab.press(page.get_by_role("link", name="All: Favourites"), "Shift+Tab")
    expect(tab.row("Offers")).to_be_hidden()
    tab.do("Unfavourite", "Minutes.md")
    expect(page.locator("#empty")).to_be_visible()
    tab.press(page.get_by_role("link", name="Recent"), "Shift+Tab")
    expect(tab.row("Harbour.docx")).to_be_visible()
    tab.judge_in_both_looks("recent")
    assert tab.errors == []


def test_names_stay_readable_beside_marks_and_in_shares(office: Office) -> None:
    home = office.person("vic")
    office.person("wanda", "--full-name=Wanda Maria Kowalska-Nowak")
    (file := home / "تقرير السنة.txt").write_text("text")
    give(home, file)
    tab = office.tab("vic")
    page, is_whole = tab.page, "cell => cell.scrollWidth <= cell.clientWidth"
    id = file.stat().st_ino
    for call, terms in (("share", {"users": ["wanda"]}), ("comments", {"text": "Fine"})):
        assert page.request.post(f"/api/v1/files/{id}/{call}", data=terms, headers=OURS).ok
    page.goto("/#/shared")
    assert tab.row(file.name).locator(".detail").evaluate(is_whole)
    page.goto("/")
    tab.do("Favourite", file.name)
    favourite = page.get_by_role("region", name="Favourites").get_by_text(file.name)
    expect(favourite).to_have_css("direction", "ltr")
    page.set_viewport_size({"width": 390, "height": 700})
    expect(tab.row(file.name).locator(".mark")).to_have_text("Shared")
    expect(tab.row(file.name).get_by_label("1 comment")).to_be_visible()
    assert tab.row(file.name).locator(".name").evaluate(is_whole)

    office.dfs("user", "hand-over", "vic", "--to", "wanda")
    tab = office.tab("wanda", "/#/shared")
    expect(tab.row(file.name).first).to_contain_text("Suspended")


@WITH_AXE
def test_an_encrypted_folder_says_so_and_takes_no_upload(
    office: Office, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    home = office.person("una")
    (top := home / "HR").mkdir()
    give(home, top)
    office.dfs("crypt", "create", "hr", "/home/una/HR", "--output", tmp_path / "pass")
    office.dfs("put", "-", "crypt://hr/pay.txt", text="pay")
    before, tab = sorted(top.iterdir()), office.tab("una")
    expect(tab.row("HR")).to_contain_text("Encrypted")
    (file,) = (one for one in before if one.name != "gocryptfs.conf")
    tab.page.goto(f"/#/file/{file.stat().st_ino}")
    expect(tab.page.get_by_text("This folder is end-to-end encrypted")).to_be_visible()
    expect(tab.page.locator("dialog, .rows .row, #actions button")).to_have_count(0)
    expect(tab.page.locator("#count")).to_be_empty()
    tab.judge("encrypted")
    tab.drop_anywhere(tmp_path / "pass")
    tab.page.get_by_role("link", name="My files").first.click()
    expect(tab.row("HR")).to_be_visible()
    assert (sorted(top.iterdir()), tab.page.locator(".note").count()) == (before, 0)
    assert not tab.errors
