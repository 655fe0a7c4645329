"""Serves an icon and its menu to the desktop's panel, as a StatusNotifierItem with a dbusmenu.

It knows nothing of syncing. An entry keeps its id as long as it stays the same, and no id is used
again. So a click on an outdated menu does what its label has said, or nothing.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any, NoReturn

from jeepney import (
    DBusAddress,
    HeaderFields,
    MatchRule,
    MessageType,
    message_bus,
    new_error,
    new_method_call,
    new_method_return,
    new_signal,
)

from dfs.remote.drive.desktop import NAME, bus, icons
from dfs.remote.drive.desktop.views import Entry, View

LOOK_S = 1.0
SIZES = 22, 48
BUS_NAME = "org.dfs.DriveTray"
_WATCHING = "org.kde.StatusNotifierWatcher"
WATCHER = DBusAddress("/StatusNotifierWatcher", _WATCHING, _WATCHING)
ITEM = DBusAddress("/StatusNotifierItem", BUS_NAME, "org.kde.StatusNotifierItem")
MENU = DBusAddress("/Menu", BUS_NAME, "com.canonical.dbusmenu")
_DO_NOT_QUEUE, _IS_OWNER = 4, 1
Properties = dict[str, tuple[str, object]]  # values with their signatures


class Tray:
    """`perform` gets the command of each entry that is chosen. All methods raise OSError."""

    def __init__(
        self,
        connection: Any,
        describe: Callable[[], View],
        perform: Callable[[tuple[str, ...]], None],
    ) -> None:
        self._connection = connection
        self._describe = describe
        self._perform = perform
        self._numbers = count(1)
        self._view = View("syncing", "", [])
        self._entries: dict[int, Entry] = {}
        self._revision = 0
        self._must_register = True

    def claim(self) -> bool:
        """Returns False if the session has this icon already."""
        panels = MatchRule(type="signal", sender=message_bus.bus_name, member="NameOwnerChanged")
        panels.add_arg_condition(0, _WATCHING)
        bus.call(self._connection, message_bus.AddMatch(panels))
        (result,) = bus.call(self._connection, message_bus.RequestName(BUS_NAME, _DO_NOT_QUEUE))
        return bool(result == _IS_OWNER)

    def has_panel(self) -> bool:
        return bool(bus.call(self._connection, message_bus.NameHasOwner(_WATCHING))[0])

    def serve(self) -> NoReturn:
        while True:
            began_s = time.process_time()
            self._refresh()
            if self._must_register:
                self._register()
            # The status of a first sync may name every file.
            until_s = time.monotonic() + max(LOOK_S, 50 * (time.process_time() - began_s))
            with suppress(TimeoutError):
                while (left_s := until_s - time.monotonic()) > 0:
                    self._take(self._connection.receive(timeout=left_s))

    def _register(self) -> None:
        """It does not wait, since a panel may ask for the icon before it answers."""
        self._must_register = False
        name = self._connection.unique_name
        self._connection.send(new_method_call(WATCHER, "RegisterStatusNotifierItem", "s", (name,)))

    def _refresh(self) -> None:
        old, self._view = self._view, self._describe()
        if (old.look, old.summary) != (self._view.look, self._view.summary):
            self._connection.send(new_signal(ITEM, "NewIcon"))
            self._connection.send(new_signal(ITEM, "NewToolTip"))
        if old.entries != self._view.entries:
            ids = {entry: id for id, entry in self._entries.items()}
            self._entries = {
                ids.pop(entry, 0) or next(self._numbers): entry for entry in self._view.entries
            }
            self._revision += 1
            self._connection.send(new_signal(MENU, "LayoutUpdated", "ui", (self._revision, 0)))

    def _take(self, message: Any) -> None:
        fields = message.header.fields
        member = fields.get(HeaderFields.member)
        if message.header.message_type is MessageType.method_call:
            try:
                signature, *body = self._answer(fields[HeaderFields.path], member, message.body)
                answer = new_method_return(message, signature, tuple(body))
            except LookupError, TypeError, ValueError:
                answer = new_error(message, "org.freedesktop.DBus.Error.UnknownMethod")
            self._connection.send(answer)
        elif member == "NameOwnerChanged" or message.header.message_type is MessageType.error:
            self._must_register = True  # a new panel, or one that was not ready

    def _answer(self, path: str, member: str, body: Any) -> tuple[Any, ...]:
        """Return a signature and its values. `Activate` is unknown, so panels open the menu."""
        match member, body:
            case "GetAll", _:
                return "a{sv}", self._properties(path)
            case "Get", (_, name):
                return "v", self._properties(path)[name]
            case "GetLayout", (id, *_):
                return "u(ia{sv}av)", self._revision, self._layout(id)
            case "GetGroupProperties", (ids, _):
                return "a(ia{sv})", [(id, self._of_entry(id)) for id in ids or self._entries]
            case "GetProperty", (id, name):
                return "v", self._of_entry(id)[name]
            case "AboutToShow", _:
                return "b", False
            case "AboutToShowGroup", _:
                return "aiai", [], []
            case "Event", _:
                self._take_events([body])
                return (None,)
            case "EventGroup", (events,):
                self._take_events(events)
                return "ai", []
        raise LookupError(member)

    def _take_events(self, events: Any) -> None:
        for id, kind, *_ in events:
            if kind == "clicked" and (command := self._entries.get(id, Entry()).command):
                self._perform(command)

    def _properties(self, path: str) -> Properties:
        if path == MENU.object_path:
            return {"Version": ("u", 3), "Status": ("s", "normal"), "TextDirection": ("s", "ltr")}
        pictures = [(size, size, icons.pixels(self._view.look, size)) for size in SIZES]
        return {
            "Category": ("s", "ApplicationStatus"),
            "Id": ("s", "dfs-drive"),
            "Title": ("s", NAME),
            "Status": ("s", "Active"),
            "IconName": ("s", ""),
            "IconPixmap": ("a(iiay)", pictures),
            "ToolTip": ("(sa(iiay)ss)", ("", [], NAME, self._view.summary)),
            "ItemIsMenu": ("b", True),
            "Menu": ("o", MENU.object_path),
        }

    def _layout(self, id: int) -> tuple[int, Properties, list[object]]:
        children = () if id else self._entries
        return id, self._of_entry(id), [("(ia{sv}av)", self._layout(one)) for one in children]

    def _of_entry(self, id: int) -> Properties:
        if not id:
            return {"children-display": ("s", "submenu")}
        entry = self._entries.get(id, Entry())
        if not entry.label:
            return {"type": ("s", "separator")}
        label = entry.label.replace("_", "__")  # a single one marks a shortcut
        return {"label": ("s", label), "enabled": ("b", bool(entry.command))}
