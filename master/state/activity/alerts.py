"""The open alerts about mass changes. They have inodes and no names, so erasures can ignore them.

A new alert never displaces an old one, or a program could end the protection of the last good
snapshot by raising more.

Records are in `settings`, from level 15 on. They begin with the byte of their format, 1. `#` is a
number of 64 bits. A damaged record counts as absent.

    "alert c"              # the highest number that an alert has had
    "alert a", # number    an encoded `Alert`, up to `path`; from level 19 on, up to `owners`
"""

import errno

from msgspec import msgpack
from msgspec.structs import replace

from dfs.errors import Code, ignoring
from dfs.messages.alerts import Alert, DismissAlert
from dfs.messages.common import Done
from dfs.net.rpc import codec
from dfs.rules.namespace.records import FORMAT, NUMBER_END, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import Readable, Tables
from master.state.level import level_at_least
from master.state.old_levels import ALERT_SCOPES
from master.state.transaction import Transaction
from master.tables import SETTINGS

LAST, ALERTS = b"alert c", b"alert a"
ALERTS_MAX = 16  # about clients with the cluster key, and as many about all others
OF_VOLUME_MAX = 2
_MARK = bytes([FORMAT])


def listed(tables: Readable) -> list[Alert]:
    """Return the alerts, the oldest first."""
    found = []
    for at, value in tables.scan(SETTINGS, ALERTS, ALERTS + b"\xff"):
        with ignoring(Code.BAD_MESSAGE):
            alert = codec.decode_as(Alert, value[1:])
            if value[:1] == _MARK and at == _at(alert.number):
                found.append(alert)
    return found


def may_add(tables: Readable, volume: int) -> bool:
    """Whether there can be another alert about a client of that volume."""
    alike = [one.volume for one in listed(tables) if bool(one.volume) == bool(volume)]
    return len(alike) < ALERTS_MAX and not (volume and alike.count(volume) >= OF_VOLUME_MAX)


def put_alert(transaction: Transaction, command: Alert) -> Done:
    """See `Alert`. Raises ENOSPC."""
    tables = transaction.tables
    known = {one.number: one for one in listed(tables)}
    if old := known.get(command.number):
        grown = replace(old, folder=command.folder, files=command.files, last_ns=command.last_ns)
        _put(tables, replace(grown, folders=command.folders, owners=command.owners))
    elif not command.number:
        if not may_add(tables, command.volume):
            raise refusal(errno.ENOSPC, "there are too many alerts")
        last = int.from_bytes((tables.get(SETTINGS, LAST) or b"")[1:]) % 2**62
        number = max((last, *known)) + 1
        tables.put(SETTINGS, LAST, _MARK + key(number))
        _put(tables, replace(command, number=number))
    return Done()


def note_snapshot(tables: Tables, number: int) -> None:
    """That snapshot serves all alerts that have none yet."""
    for alert in listed(tables):
        if not alert.taken:
            _put(tables, replace(alert, taken=number))


def dismiss_alert(transaction: Transaction, command: DismissAlert) -> Done:
    """See `DismissAlert`."""
    transaction.tables.delete(SETTINGS, _at(command.number))
    return Done()


def _put(tables: Tables, alert: Alert) -> None:
    last = "owners" if level_at_least(tables, ALERT_SCOPES) else "path"
    tag, *fields = msgpack.decode(codec.encode(alert))
    stored = tag, *fields[: Alert.__struct_fields__.index(last) + 1]
    tables.put(SETTINGS, _at(alert.number), _MARK + msgpack.encode(stored))


def _at(number: int) -> bytes:
    return ALERTS + key(number % NUMBER_END)
