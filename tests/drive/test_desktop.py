"""Notifications at dunst, and the icon in a real panel: under Xvfb, on a private session bus."""

import os
import shutil
import subprocess
from contextlib import ExitStack, suppress

import pytest
from jeepney import DBusAddress, message_bus, new_method_call
from jeepney.io.blocking import open_dbus_connection
from PIL import ImageGrab

from dfs.gateway.accounts.tokens import digest_of
from dfs.remote.drive.desktop import bus, tray
from tests.drive.laptops import QuickLaptop
from tests.waiting import until

pytestmark = [pytest.mark.xdist_group("desktop"), pytest.mark.timeout(300)]

PROGRAMS = "Xvfb dbus-daemon dunst gtk-sni-tray-standalone status-notifier-watcher xclip xdotool"
BUS = """<busconfig><type>session</type><listen>unix:tmpdir=/tmp</listen><policy context="default">
<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>"""
DUNST = DBusAddress(
    "/org/freedesktop/Notifications", "org.freedesktop.Notifications", "org.dunstproject.cmd0"
)
GREEN, GREY, RED = "1a7f37", "6e7781", "d1242f"


class Desktop(ExitStack):
    def begin(self, variables: dict[str, str], directory) -> None:
        self.variables, self.directory = variables, directory
        variables.pop("WAYLAND_DISPLAY", None)
        (directory / "bus.conf").write_text(BUS)
        screen = self.start("Xvfb", "-displayfd", "1", "-noreset", "-screen", "0", "800x500x24")
        variables["DISPLAY"] = f":{int(screen.stdout.readline())}"
        daemon = self.start("dbus-daemon", f"--config-file={directory}/bus.conf", "--print-address")
        address = variables["DBUS_SESSION_BUS_ADDRESS"] = daemon.stdout.readline().strip()
        self.connection = self.enter_context(open_dbus_connection(address, auth_timeout=60))

    def start(self, *command) -> subprocess.Popen:
        process = subprocess.Popen(command, env=self.variables, stdout=subprocess.PIPE, text=True)
        self.enter_context(process)
        self.callback(process.terminate)
        return process

    def run(self, *command) -> str:
        return subprocess.check_output([*map(str, command)], env=self.variables, text=True)

    def call(self, *words):
        return bus.call(self.connection, new_method_call(*words))

    def wait_for(self, address: DBusAddress) -> None:
        until(lambda: bus.call(self.connection, message_bus.NameHasOwner(address.bus_name))[0])

    def notifications(self) -> list[tuple[str, str]]:
        self.call(DUNST, "NotificationCloseAll")
        (history,) = self.call(DUNST, "NotificationListHistory")
        return [(one["summary"][1], one["body"][1]) for one in history]

    def notified(self, title: str) -> str:
        return until(lambda: dict(self.notifications()).get(title))

    def picture(self, name: str = ""):
        picture = ImageGrab.grab(xdisplay=self.variables["DISPLAY"])
        if name and (directory := os.environ.get("DFS_SCREENSHOTS")):
            picture.save(f"{directory}/{name}.png")
        return picture

    def icon(self, colour: str) -> tuple[int, int]:
        """Wait until the screen has that colour, and return where."""
        offset = until(lambda: self.picture().tobytes().find(bytes.fromhex(colour) * 4) + 1)
        y, x = divmod(offset // 3, 800)
        return x, y

    def menu(self) -> dict[str, int]:
        _, (_, _, entries) = self.call(tray.MENU, "GetLayout", "iias", (0, -1, []))
        return {shown["label"][1]: id for _, (id, shown, _) in entries if "label" in shown}

    def choose(self, label: str) -> None:
        id = until(lambda: self.menu().get(label))
        self.call(tray.MENU, "Event", "isvu", (id, "clicked", ("s", ""), 0))


@pytest.fixture
def desktop(laptop, tmp_path):
    if missing := [name for name in PROGRAMS.split() if not shutil.which(name)]:
        pytest.skip(f"{missing[0]} is not installed")
    with Desktop() as desktop:
        desktop.begin(laptop.variables, tmp_path)
        yield desktop


def remove_many(laptop) -> None:
    (laptop.folder / "many").mkdir()
    for number in range(25):
        (laptop.folder / "many" / str(number)).write_text(str(number))
    laptop.sync()
    (laptop.folder / "many").rename(laptop.folder.with_name("removed"))


@pytest.mark.long(needs="dunst")
def test_a_daemon_that_starts_late_gets_each_notification_once(
    office, laptop, home, plans, desktop
):
    name = "<b>R&D"
    laptop.ok("accept", "plans")
    home.write(name, b"theirs")
    (laptop.folder / name).write_bytes(b"ours")
    (desktop.directory / "dunstrc").write_text("[global]\nmarkup = full\n")
    with laptop.running():
        until(lambda: len(laptop.files()) == 3)
        desktop.start("dunst", "-config", desktop.directory / "dunstrc")
        desktop.wait_for(DUNST)
        assert "&lt;b&gt;R&amp;D (conflict, pc" in desktop.notified("Conflicting changes")
        assert "accept /teams/sales" in desktop.notified("A folder is shared with you")
        remove_many(laptop)
        assert "removed: 25" in desktop.notified("Removals wait for your decision")
        revoke = f"/account/tokens/{digest_of(laptop.token)[-16:]}/end"
        office.ask("POST", revoke, headers=office.bob.browser)
        assert "`dfs drive login` again" in desktop.notified("Syncing has stopped")
    assert len(desktop.notifications()) == 4


@pytest.mark.long(needs="Xvfb and a tray")
def test_the_icon_shows_the_state_and_activity_and_takes_clicks(laptop, home, desktop):
    home.write("my_notes", b"notes")
    icon = desktop.start(*laptop.command("tray"))
    desktop.wait_for(tray.MENU)
    desktop.start("status-notifier-watcher")
    desktop.wait_for(tray.WATCHER)
    desktop.start("gtk-sni-tray-standalone", "--top", "--beginning", "--size", "48")
    desktop.icon(RED)
    assert any("is not running" in label for label in desktop.menu())
    laptop.refuses("shown already", "tray")
    with laptop.running():
        x, y = desktop.icon(GREEN)
        assert any(label.startswith("my__notes: downloaded") for label in desktop.menu())
        desktop.run("xdotool", "mousemove", x, y, "click", 3)
        until(lambda: desktop.picture("tray").getpixel((100, 120)) != (0, 0, 0))
        desktop.run("xdotool", "key", "End", "Up", "Return")
        desktop.icon(GREY)
        assert laptop.json("status")[0]["state"] == "paused"
        desktop.choose("Resume syncing")
        remove_many(laptop)
        desktop.choose("Confirm the removal of 25 files")
        until(lambda: home.names() == ["my_notes"])
        link = laptop.ok("link", "--copy", laptop.folder / "my_notes").strip()
        assert desktop.run("xclip", "-selection", "clipboard", "-out") == link
    with suppress(OSError):  # it ends without an answer
        desktop.choose("Hide this icon")
    assert icon.wait(60) == 0


def test_without_a_desktop_the_icon_is_refused_in_one_line(tmp_path):
    laptop = QuickLaptop(tmp_path, ("", ""))
    laptop.refuses("needs a desktop session", "tray")
    for address in ("nonsense", f"unix:path={tmp_path}/none"):
        laptop.variables["DBUS_SESSION_BUS_ADDRESS"] = address
        laptop.refuses("needs a desktop session", "tray")
