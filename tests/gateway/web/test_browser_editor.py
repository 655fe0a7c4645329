"""The editor's tools in Chromium, and the plain editor of an installation without CodeMirror."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.gateway.web.browser import NEEDS, WITH_AXE, WITH_CODEMIRROR, Office, give

pytestmark = [*NEEDS, WITH_AXE, WITH_CODEMIRROR]
MINUTES = """# Harbour meeting

The **offer** goes out on Friday. <img src=x onerror=alert(1)>

> Ask for the [tide table](https://example.org/tides) first.

| item | days |
|---|---|
| Survey | 4 |

```python
total = 4 * rate("survey")  # net
```
"""


def text_of(office: Office, person: str, name: str, text: str) -> Path:
    home = office.person(person)
    (home / name).write_text(text)
    give(home, home / name)
    return home / name


def test_markdown_is_formatted_searched_and_previewed(office: Office) -> None:
    file = text_of(office, "ann", "Minutes.md", MINUTES)
    tab, other = office.tab("ann"), office.tab("ann")
    page, addresses = tab.page, list[str]()
    page.on("request", lambda request: addresses.append(request.url))
    field = tab.edit(file.name)
    preview = page.get_by_role("article", name="Preview")
    expect(field.get_by_text("offer", exact=True)).to_have_css("font-weight", "700")
    expect(preview).to_contain_text("<img src=x")

    tab.keys("Control+End")
    page.keyboard.type("Next ")
    tab.keys("Shift+Home", "Control+i", "Control+i", "Control+b", "End")
    tab.press("List", "Shift+Tab")
    page.keyboard.type("step\nplan")
    tab.keys("Control+Shift+ArrowLeft", "Control+k")
    page.keyboard.type("https://example.org")
    expect(preview.get_by_role("listitem")).to_have_text(["Next step", "plan"])
    typed = "- **Next** step\n- [plan](https://example.org)"
    office.local.until(lambda: file.read_text() == MINUTES + typed)

    other.edit(file.name)
    other.keys("ArrowDown", "ArrowDown", "Control+Shift+ArrowRight")
    expect(page.locator(".selected-by-other")).to_have_text("The")
    tab.keys("Control+f")
    page.keyboard.type("survey")
    expect(page.locator(".cm-searchMatch")).to_have_count(2)
    tab.judge_in_both_looks("editor-preview")
    tab.press("Preview", "Shift+Tab")
    tab.judge_in_both_looks("editor")
    tab.reach(field)
    tab.keys("Escape")  # closes only the search
    expect(page.locator(".cm-search")).to_be_hidden()
    expect(field).to_be_focused()

    file.rename(file.with_name("minutes.py"))
    expect(page.locator(".cm-lineNumbers")).to_be_visible()
    expect(tab.button("Bold")).to_be_hidden()
    assert [one for one in addresses if not one.startswith(office.url)] == []
    assert tab.errors + other.errors == []


@pytest.mark.long(
    covered_by=(
        "test_markdown_is_formatted_searched_and_previewed",
        "test_editing.py::test_typing_for_a_deleted_file_becomes_a_conflict_copy",
    )
)
def test_thousands_of_replacements_arrive_and_are_undone(office: Office) -> None:
    file = text_of(office, "bob", "list.txt", text := "😀 old\n" * 2000)
    tab = office.tab("bob")
    field = tab.edit(file.name)
    tab.keys("Control+f")
    tab.page.keyboard.type("old")
    tab.enter("Replace", "newer")
    tab.press("replace all")
    office.local.until(lambda: file.read_text() == text.replace("old", "newer"))
    tab.press("Undo", "Shift+Tab")
    office.local.until(lambda: file.read_text() == text)
    # Until then the gateway would keep a conflict copy of its own when the file is removed.
    expect(tab.page.get_by_text("Saved", exact=True)).to_be_visible()

    tab.page.context.set_offline(True)
    tab.keys("Control+Home")
    tab.page.keyboard.type("rescued")
    file.unlink()
    tab.page.context.set_offline(False)
    expect(field).not_to_be_editable()
    tab.judge("editor-rescue")
    tab.press("Save a copy", "Shift+Tab")
    expect(tab.page.get_by_text("Saved as")).to_be_visible()
    assert file.with_name("list (conflict copy).txt").read_text() == f"rescued{text}"
    assert tab.errors == []


@pytest.mark.long(
    covered_by=("test_markdown_is_formatted_searched_and_previewed", "test_editing.py")
)
def test_the_plain_editor_works_together_with_the_other(office: Office) -> None:
    file = text_of(office, "cy", "notes.md", "😀 one\ntwo")
    plain, full = office.tab("cy"), office.tab("cy")
    plain.page.route("**/codemirror.js", lambda route: route.continue_(url=f"{route.request.url}-"))
    area = plain.edit(file.name)
    full.edit(file.name)
    plain.keys("Control+End", "ArrowLeft")
    full.keys("ArrowRight", "Shift+End")
    full.page.keyboard.type("!")
    expect(area).to_have_value("😀!\ntwo")
    plain.page.keyboard.type("é")
    full.expect_text("😀!\ntwéo")
    expect(plain.page.get_by_role("article", name="Preview")).to_contain_text("twéo")
    plain.judge("editor-plain")
    assert plain.errors + full.errors == []


def test_a_second_escape_drops_no_typing(office: Office) -> None:
    file = text_of(office, "traveller", "train.txt", "")
    tab = office.tab("traveller")
    field = tab.edit(file.name)
    tab.page.context.set_offline(True)
    tab.page.keyboard.type("typed")
    tab.page.evaluate("() => { window.confirm = () => !(window.wasAsked = true); }")  # Cancel
    tab.keys("Escape", "Escape")
    office.local.until(lambda: tab.page.evaluate("window.wasAsked"))
    expect(field).to_be_visible()
    tab.page.context.set_offline(False)
    office.local.until(lambda: file.read_text() == "typed")


def test_tasks_and_panels_show_on_a_phone_and_typing_outlasts_a_login(office: Office) -> None:
    file = text_of(office, "planner", "Tasks for the harbour.md", "- [x] www.example.org\n- [ ] b")
    tab = office.tab("planner")
    page, recent = tab.page, tab.page.get_by_role("region", name="Recent")
    office.local.until(lambda: file.name in page.request.get("/api/v1/recent").text())  # indexed
    page.reload()
    tab.do("Favourite", file.name)
    expect(recent.locator("small")).to_have_attribute("data-text", re.compile("planner . planner"))
    tab.judge_in_both_looks("panels")
    expect(tab.edit(file.name)).to_have_attribute("spellcheck", "true")
    preview = page.get_by_role("article", name="Preview")
    expect(preview.get_by_role("checkbox", checked=True)).to_have_count(1)
    expect(preview.get_by_role("link")).to_have_attribute("href", "https://www.example.org")
    tab.judge("tasks")

    page.set_viewport_size({"width": 360, "height": 700})
    page.goto("/")
    for name in ("Recent", "Favourites", "Team folders"):
        expect(page.get_by_role("link", name=f"All: {name}")).to_be_in_viewport(ratio=1)
    tab.button("New folder").click()
    page.get_by_role("dialog").get_by_label("Name").fill("Typed")
    page.context.clear_cookies()
    tab.keys("Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("Log in again")
    expect(page.get_by_role("dialog").get_by_label("Name")).to_have_value("Typed")
    assert tab.errors == []
