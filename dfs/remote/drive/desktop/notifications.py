"""Sends alerts, and news of shared folders, to the desktop's notification daemon.

An alert counts as told once a daemon has taken it. So a client that starts before the desktop loses
none. `CONFIG/announced.json` lists the ids of the shared folders that were announced, by URL.
"""

import html
import shlex
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from typing import NoReturn

import msgspec
import trio
from jeepney import DBusAddress, new_method_call

from dfs.errors import Failure, printable
from dfs.remote.drive.desktop import NAME, bus
from dfs.remote.drive.desktop.alerts import Alert, Alerts
from dfs.remote.drive.real import process, settings, shares
from dfs.remote.drive.real.machine import logged_in
from dfs.remote.drive.status import Status
from dfs.tasks import backoff

LOOK_S, RETRY_S, OFFERS_S = 1.0, 10.0, 600.0
NORMAL, CRITICAL = 1, 2
_SERVICE = "org.freedesktop.Notifications"
_DAEMON = DBusAddress("/org/freedesktop/Notifications", _SERVICE, _SERVICE)


class Notifier:
    """A `process.Show` that passes each status on to another."""

    def __init__(self, show: process.Show) -> None:
        self._show = show
        self._alerts: dict[str, Alerts] = {}

    def __call__(self, folder: str, status: Status) -> None:
        self._show(folder, status)
        if status.message != process.TAKEN:  # the other client notifies
            self._alerts.setdefault(folder, Alerts(folder)).see(status, trio.current_time())

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_alerting)
            nursery.start_soon(_keep_announcing)

    async def _keep_alerting(self) -> NoReturn:
        while True:
            await trio.sleep(LOOK_S)
            try:
                for alerts, alert in list(self._due()):
                    await _notify(alert)
                    alerts.note_told(alert)
            except OSError, Failure:  # a daemon may still come
                await trio.sleep(RETRY_S)

    def _due(self) -> Iterator[tuple[Alerts, Alert]]:
        """A lost login stops all shares, and is told for their outer folder alone."""
        for folder, alerts in list(self._alerts.items()):
            due = alerts.due(trio.current_time())
            if due and all(own.folder != folder for own in settings.synced_folders()):
                del self._alerts[folder]  # it was given up or renamed
            elif due and not self._is_outer_interrupted(folder):
                yield from ((alerts, alert) for alert in due)

    def _is_outer_interrupted(self, folder: str) -> bool:
        outer = settings.Own(folder).outer()
        alerts = self._alerts.get(outer.folder) if outer else None
        return alerts is not None and alerts.is_interrupted


async def _keep_announcing() -> NoReturn:
    while True:
        await _until_daemon()
        with suppress(Failure):
            for url in settings.read_machine().tokens:
                with suppress(OSError, Failure):  # the folders' own alerts say what is wrong
                    await _announce(url)
        await trio.sleep(OFFERS_S)


async def _until_daemon() -> None:
    """Without one, as on a server, the gateway is not asked for shares."""
    for failures in count(1):
        with suppress(OSError):
            await trio.to_thread.run_sync(_capabilities, abandon_on_cancel=True)
            return
        await trio.sleep(backoff.delay_s(failures, first_s=LOOK_S, most_s=OFFERS_S))


async def _announce(url: str) -> None:
    synced = shares.synced_tops(url)
    if not synced:
        return
    path, announced = settings.machine_path().with_name("announced.json"), dict[str, list[int]]()
    with suppress(FileNotFoundError, msgspec.DecodeError):
        announced = msgspec.json.decode(path.read_bytes(), type=dict[str, list[int]])
    with logged_in(url) as rest:
        offers = await shares.offers(rest)
    if new := [one for one in offers if one.top not in (*synced, *announced.get(url, ()))]:
        text = f"`dfs drive accept {shlex.quote(new[0].title)}` syncs it to this device."
        if len(new) > 1:
            text += f" `dfs drive shares` lists {len(new) - 1} more."
        await _notify(Alert((), "A folder is shared with you", printable(text)))
    path.write_bytes(msgspec.json.encode(announced | {url: [one.top for one in offers]}))


async def _notify(alert: Alert) -> None:
    await trio.to_thread.run_sync(_send, alert, abandon_on_cancel=True)


def _capabilities() -> list[str]:
    with bus.connect() as connection:
        return list(bus.call(connection, new_method_call(_DAEMON, "GetCapabilities"))[0])


def _send(alert: Alert) -> None:
    text = html.escape(alert.text, quote=False) if "body-markup" in _capabilities() else alert.text
    with bus.connect() as connection:
        hints = {"urgency": ("y", CRITICAL if alert.is_urgent else NORMAL)}
        replaces, actions, timeout = 0, list[str](), -1  # nothing, none, and the daemon's own
        body = NAME, replaces, "folder-remote", alert.title, text, actions, hints, timeout
        bus.call(connection, new_method_call(_DAEMON, "Notify", "susssasa{sv}i", body))
