"""Chromium in front of a real cluster, and what a person does there."""

import io
import os
import re
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import patch

import argon2
import pytest
from playwright.sync_api import (
    Browser,
    BrowserContext,
    ConsoleMessage,
    Dialog,
    Locator,
    Page,
    expect,
)

from dfs.cli import main
from dfs.cli.target import CommandSession, Target
from dfs.messages.operations import MakeNode
from tests.house import ROOT
from tests.local.driver import Local
from tests.support.endpoints import free_port
from tests.support.programs import serving

PASSWORD = "a long enough password"
PATIENCE_MS = 60_000
PRESSES_MAX = 60  # of one key, on the way to an element
NODE_MODULES = Path(sys.prefix) / "node/node_modules"  # scripts/test installs them
AXE = NODE_MODULES / "axe-core/axe.min.js"
FAULTS = """axe.run({iframes: false, resultTypes: ["violations"], selectors: false})
    .then((found) => found.violations.map((one) => [one.id, one.nodes[0].html]))"""
PICTURES = os.environ.get("DFS_SCREENSHOTS")  # a directory for what `Tab.judge` sees
# The headless shell has the same engine, but draws no toolbars and tabs for each window.
CHROMIUM = shutil.which("chromium-headless-shell") or shutil.which("chromium")
LOOKS = [("light", 1100), ("dark", 390)]
OURS = {"sec-fetch-site": "same-origin"}
WITH_AXE = pytest.mark.skipif(not AXE.exists(), reason="axe-core is not installed")
WITH_CODEMIRROR = pytest.mark.skipif(
    not (ROOT / "dfs/gateway/web/static/codemirror.js").exists(), reason="CodeMirror is not built"
)
NEEDS = [
    pytest.mark.mount,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not CHROMIUM, reason="chromium is not installed"),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


def give(home: Path, *paths: Path) -> None:
    for path in paths:
        shutil.chown(path, home.stat().st_uid)


@dataclass
class Office:
    """A cluster with a gateway, and a browser."""

    local: Local
    url: str
    browser: Browser
    _contexts: list[BrowserContext] = field(default_factory=list)

    def dfs(self, *words: object, text: str = "") -> str:
        """Run a command, which must succeed, with that input. Returns its output."""
        command = [sys.executable, "-m", "dfs.cli.main", *map(str, words)]
        done = subprocess.run(
            command, input=text, env=self.environment, text=True, capture_output=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    @property
    def environment(self) -> dict[str, str]:
        return os.environ | {"DFS_CONFIG": f"{self.local.root}/client.toml"}

    def person(self, name: str, *options: str) -> Path:
        """Make an account. Returns its home on the mount."""
        words = ["user", "create", name, "--password-stdin", *options]
        cheap = argon2.PasswordHasher(1, 8, 1)  # the hash has its cost, so logins are cheap too
        with (
            patch("sys.stdin", io.TextIOWrapper(io.BytesIO(PASSWORD.encode()))),
            patch("argon2.PasswordHasher", return_value=cheap),
        ):
            assert main.run([*words, f"--config={self.local.root}/client.toml"]) == 0
        return self.local.mount / "home" / name

    @contextmanager
    def second_gateway(self) -> Iterator[Office]:
        port = free_port()
        command = ["-m", "dfs.cli.main", "web", "run", f"--listen=127.0.0.1:{port}"]
        with serving([sys.executable, *command], port, env=self.environment):
            yield Office(self.local, f"http://127.0.0.1:{port}", self.browser)

    def fill(self, folder: Path, names: Iterable[str]) -> None:
        """Make empty files through the client library, which is cheaper than the mount."""

        async def make(session: CommandSession) -> int:
            path = os.fsencode(folder.relative_to(self.local.mount))
            parent = (await session.tree.find(b"/" + path)).inode
            for name in names:
                node = MakeNode(parent, name.encode(), stat.S_IFREG | 0o644, 0, session.caller)
                await session.client.perform(node)
            return 0

        Target(f"{self.local.root}/client.toml", PATIENCE_MS / 1000).run(make)

    def tab(self, name: str = "", at: str = "/") -> Tab:
        """Open a browser with cookies of its own. With a name, log in and go to that address."""
        tab = Tab(self._free_context().new_page())
        if name:
            form = {"name": name, "password": PASSWORD}
            answer = tab.page.request.post("/login", form=form, headers=OURS, max_redirects=0)
            assert answer.headers.get("location") == "/", answer.text()
            assert tab.page.goto(at).ok
            if at == "/":
                expect(tab.page.get_by_role("heading", name="My files")).to_be_visible()
        return tab

    def _free_context(self) -> BrowserContext:
        """A context serves one tab after another, so that its cache has our scripts."""
        for context in self.browser.contexts:
            if context in self._contexts and not context.pages:
                return context
        self._contexts.append(self.browser.new_context(base_url=self.url))
        return self._contexts[-1]

    def close_tabs(self) -> None:
        """Only the caches stay. A test that sets a page's clock has to close its context itself."""
        for context in self.browser.contexts:
            if context not in self._contexts:
                context.close()
            elif context.pages:
                self._reset(context)

    def _reset(self, context: BrowserContext) -> None:
        for page in context.pages:
            stored = {"origin": self.url, "storageTypes": "local_storage"}
            context.new_cdp_session(page).send("Storage.clearDataForOrigin", stored)
            page.close()
        context.clear_cookies()
        context.clear_permissions()
        context.set_offline(False)


class Tab:
    def __init__(self, page: Page) -> None:
        self.page = page
        self.errors: list[str] = []  # of scripts, and the dialogs that users' files got to open
        page.set_default_timeout(PATIENCE_MS)
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("dialog", self._dismiss)

    def _dismiss(self, dialog: Dialog) -> None:
        self.errors.append(dialog.type)
        dialog.dismiss()

    def log_in(self, name: str) -> None:
        """By the keyboard alone."""
        self.page.goto("/")
        expect(self.page.get_by_label("Name")).to_be_focused()
        for text, key in ((name, "Tab"), (PASSWORD, "Enter")):
            self.page.keyboard.insert_text(text)
            self.page.keyboard.press(key)

    def row(self, name: str) -> Locator:
        return self.page.get_by_role("row").filter(has=self.page.get_by_title(name, exact=True))

    def button(self, name: str) -> Locator:
        """The one in the dialog, if one is open."""
        return self.page.get_by_role("button", name=name, exact=True).last

    def reach(self, target: Locator, key: str = "Tab") -> None:
        """Press a key until the element has the focus."""
        expect(target).to_be_visible()
        self._press_until(key, target, ":focus")

    def _press_until(self, key: str, target: Locator, selector: str) -> None:
        for _ in range(PRESSES_MAX):  # `count` costs half as much as `evaluate`, but does not wait
            if target.locator(f":scope:not({selector})").count():
                self.page.keyboard.press(key)
            elif target.locator(f":scope{selector}").count():
                return
            else:
                target.wait_for()
        raise AssertionError(f"{key} does not lead to {target}")

    def press(self, target: Locator | str, key: str = "Tab") -> None:
        """Use a link or a button by the keyboard alone."""
        target = self.button(target) if isinstance(target, str) else target
        expect(target).to_be_enabled()
        self.reach(target, key)
        self.page.keyboard.press("Enter")

    def select(self, name: str) -> None:
        """By the keyboard alone."""
        expect(self.row(name)).to_be_visible()
        self.reach(self.page.get_by_role("grid"))
        self.page.keyboard.press("Home")
        self._press_until("ArrowDown", self.row(name), "[aria-selected=true]")

    def do(self, action: str, name: str) -> None:
        """By the keyboard alone."""
        self.select(name)
        self.press(self.page.get_by_role("group").get_by_text(action, exact=True), "Shift+Tab")

    def pick(self, action: str, path: Path) -> None:
        """Upload by the keyboard alone. The dialog for files is the browser's."""
        with self.page.expect_file_chooser() as chooser:
            self.press(action, "Shift+Tab")
        chooser.value.set_files(path)

    def open(self, name: str) -> None:
        """By the keyboard alone."""
        self.select(name)
        self.page.keyboard.press("Enter")

    def keys(self, *keys: str) -> None:
        for key in keys:
            self.page.keyboard.press(key)

    def edit(self, name: str) -> Locator:
        """Open the editor by the keyboard alone. Violations of the policy become `errors`."""
        self.page.on("console", self._note_violation)
        self.open(name)
        self.press("Edit", "Shift+Tab")
        field = self.page.get_by_label("Text", exact=True)
        expect(field).to_be_editable()
        expect(field).to_be_focused()
        return field

    def _note_violation(self, message: ConsoleMessage) -> None:
        if "Content Security Policy" in message.text:
            self.errors.append(message.text)

    def expect_text(self, text: str) -> None:
        """Of CodeMirror, which has only the visible lines in the page."""
        expect(self.page.locator(".cm-line")).to_have_text(text.split("\n"))

    def close_dialog(self) -> None:
        self.page.keyboard.press("Escape")
        expect(self.page.locator("dialog")).to_have_count(0)

    def note(self, text: str, timeout_ms: int = PATIENCE_MS) -> Locator:
        """Wait for a note in the corner."""
        note = self.page.locator(".note").filter(has_text=re.compile(text)).last
        expect(note).to_be_visible(timeout=timeout_ms)
        return note

    def drop(self, *paths: Path) -> None:
        """Drag files from the desktop. Playwright has no call for that."""
        expect(self.button("Upload files")).to_be_visible()
        self.drop_anywhere(*paths)

    def drop_anywhere(self, *paths: Path) -> None:
        tools = self.page.context.new_cdp_session(self.page)
        data = {"items": [], "files": [str(path) for path in paths], "dragOperationsMask": 1}
        for kind in ("dragEnter", "dragOver", "drop"):
            tools.send("Input.dispatchDragEvent", {"type": kind, "x": 200, "y": 300, "data": data})
        tools.detach()

    def judge(self, name: str) -> None:
        """The page fits its window, and axe-core finds no fault in it."""
        if PICTURES:
            self.page.screenshot(path=f"{PICTURES}/{name}.png", full_page=True)
        assert self.page.evaluate("document.documentElement.scrollWidth <= innerWidth"), name
        fit = "boxes => boxes.every(box => box.scrollWidth <= box.clientWidth)"
        assert self.page.locator("dialog").evaluate_all(fit), name
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE.read_text())
        faults = self.page.evaluate(FAULTS)
        assert not faults, f"{name}: {faults}"

    def judge_in_both_looks(self, name: str) -> None:
        """On a dark phone, and then in a light, wide window. Faults become `errors`."""
        for colours, width in reversed(LOOKS):
            self.page.emulate_media(color_scheme=colours)
            self.page.set_viewport_size({"width": width, "height": 700})
            self.page.evaluate(
                "new Promise(drawn => requestAnimationFrame(() => setTimeout(drawn)))"
            )
            try:
                self.judge(f"{name}-{colours}{width}")
            except AssertionError as fault:
                self.errors.append(str(fault))

    def enter(self, field: Locator | str, text: str) -> None:
        """By the keyboard alone."""
        self.reach(
            self.page.get_by_label(field, exact=True).first if isinstance(field, str) else field
        )
        self.page.keyboard.type(text)
