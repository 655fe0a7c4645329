"""Checks the records of credentials, of their sessions, and of volumes.

Each repair drops a record, which opens nothing: a credential is then unknown, its session is
refused, and a volume shows no history until it is created again.
"""

from collections.abc import Callable, Iterator
from functools import partial

from dfs.messages.credentials import Credential, CredentialRecord
from dfs.messages.volumes import Volume
from dfs.net.rpc.codec import decode_as
from dfs.rules.namespace.records import decode_blob, key, key_number
from dfs.rules.namespace.tables import Tables
from master.scanning import findings
from master.scanning.findings import Event, Kind, Unreadable, decoded
from master.state import remains
from master.state.records import decode_number
from master.state.volumes import credentials, reservations, volume_rows
from master.tables import SESSIONS, SETTINGS

# Gets the rest of a key and its value. Returns what is wrong with a readable record, or "".
Check = Callable[[Tables, bytes, bytes], str]


def check_credentials(tables: Tables) -> Iterator[Event]:
    checks: dict[bytes, Check] = {
        credentials.BY_NAME: _credential,
        credentials.BY_SESSION: _session,
        reservations.PREFIX: _reservation,
        remains.PREFIX: _remains,
        volume_rows.VOLUMES: _volume,
        volume_rows.KEPT: _kept_inode,
    }
    for prefix, check in checks.items():
        for at, value in tables.scan(SETTINGS, prefix, prefix + b"\xff"):
            yield 1
            removal = findings.drop(SETTINGS, at, value)
            try:
                if problem := decoded(partial(check, tables, at.removeprefix(prefix)), value):
                    yield findings.corrected(Kind.CREDENTIAL_RECORD, problem, removal)
            except Unreadable as why:
                yield findings.unreadable(SETTINGS, at, why, change=removal)


def _credential(_: Tables, name: bytes, value: bytes) -> str:
    stored = decode_as(CredentialRecord, decode_blob(value)).credential.name
    if stored.encode() == name:
        return ""
    return f"the credential {stored!r} is stored as {name.decode(errors='replace')!r}"


def _session(tables: Tables, session: bytes, value: bytes) -> str:
    decode_as(Credential, decode_blob(value))
    return _unless_session(tables, session, "a credential")


def _reservation(tables: Tables, rest: bytes, value: bytes) -> str:
    session, kind = rest[:8], rest[8:9]
    record = reservations.InodeRanges if kind == b"i" else reservations.ReserveChunks
    decode_as(record, decode_blob(value))
    return _unless_session(tables, session, "a reservation")


def _remains(tables: Tables, rest: bytes, value: bytes) -> str:
    at = remains.PREFIX + rest
    if at.startswith(remains.EXPECTED):
        return _unless_session(tables, rest[1:], "the mark of a mount")
    record = remains.Remains if at.startswith(remains.REMAINS) else remains.Inheritance
    decode_as(record, decode_blob(value))
    return ""


def _unless_session(tables: Tables, session: bytes, what: str) -> str:
    if tables.get(SESSIONS, key(key_number(session))) is not None:
        return ""
    return f"session {key_number(session):#x} has ended, and still has {what}"


def _volume(_: Tables, directory: bytes, value: bytes) -> str:
    stored = decode_as(Volume, decode_blob(value)).inode
    if stored == key_number(directory):
        return ""
    return f"the volume of directory {stored} is stored for directory {key_number(directory)}"


def _kept_inode(_tables: Tables, _inode: bytes, value: bytes) -> str:
    decode_number(value)
    return ""
