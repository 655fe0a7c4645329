"""The credentials, and the sessions that belong to them. From level 11 on.

Records in `settings`, each the byte of its format, 1, and an encoded message:

    "credential ", name              a `CredentialRecord`
    "limited session ", # session    the `Credential` with which the session was opened

A revoked credential keeps its record, so that its clients learn why they are refused.
"""

import errno
from collections.abc import Iterator
from functools import lru_cache

from dfs.config.key_file import CREDENTIAL_NAME, CREDENTIAL_NAME_RULE
from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.credentials import (
    BYTES_PER_S_MIN,
    REQUESTS_PER_S_MIN,
    CreateCredential,
    Credential,
    CredentialRecord,
    CredentialState,
    RateLimits,
    Role,
)
from dfs.net.rpc.admission import refused
from dfs.net.rpc.codec import decode_as, encode
from dfs.rules.namespace.records import NUMBER_END, decode_blob, encode_blob, key, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state.mirror.records import must_be_writable
from master.state.old_levels import TENANTS
from master.state.transaction import Transaction
from master.state.volumes import volume_rows
from master.tables import SETTINGS

BY_NAME = b"credential "
BY_SESSION = b"limited session "
RECORDS_MAX = 4096  # all of them fit into one message
GROUPS_MAX = 64


def find(tables: Readable, name: str) -> CredentialRecord | None:
    if not CREDENTIAL_NAME.fullmatch(name):
        return None
    stored = tables.get(SETTINGS, BY_NAME + name.encode())
    return None if stored is None else _decoded_record(stored)


@lru_cache(maxsize=RECORDS_MAX)  # each request of a credential needs it
def _decoded_record(stored: bytes) -> CredentialRecord:
    return decode_as(CredentialRecord, decode_blob(stored))


@lru_cache(maxsize=RECORDS_MAX)
def _decoded_credential(stored: bytes) -> Credential:
    return decode_as(Credential, decode_blob(stored))


def records(tables: Readable) -> Iterator[CredentialRecord]:
    """Yield all credentials in the order of their names, including revoked ones."""
    for _, stored in tables.scan(SETTINGS, BY_NAME, BY_NAME + b"\xff"):
        yield decode_as(CredentialRecord, decode_blob(stored))


def of_volume(tables: Readable, volume: int) -> list[Credential]:
    """Return the credentials of a volume that are not revoked. This reads all credentials."""
    return [
        record.credential
        for record in records(tables)
        if record.credential.volume == volume and record.state is not CredentialState.REVOKED
    ]


def has_writers(tables: Readable, tag: int) -> bool:
    """Whether any credential may write inodes with that tag."""
    return any(
        not credential.read_only
        for volume in volume_rows.tags_from(tables, tag)
        if volume_rows.is_ready(tables, volume)
        for credential in of_volume(tables, volume)
    )


def is_active(tables: Readable, credential: Credential) -> bool:
    record = find(tables, credential.name)
    return record is not None and record.credential == credential and record.is_active


def must_be_active(tables: Readable, credential: Credential) -> CredentialRecord:
    """Return the credential's record. Raises UNAUTHENTICATED."""
    record = find(tables, credential.name)
    if record is None or record.credential != credential:
        raise refused(credential.name, CredentialState.REVOKED)
    if record.state is not CredentialState.ACTIVE:
        raise refused(credential.name, record.state)
    return record


def put(tables: Tables, record: CredentialRecord) -> None:
    tables.put(SETTINGS, *stored_form(record))


def stored_form(record: CredentialRecord) -> tuple[bytes, bytes]:
    return BY_NAME + record.credential.name.encode(), encode_blob(encode(record))


def make_space(tables: Tables, name: str) -> None:
    """If there are too many records for a new name, drop the one that was revoked first."""
    others = [record for record in records(tables) if record.credential.name != name]
    if len(others) < RECORDS_MAX:
        return
    revoked = [record for record in others if record.state is CredentialState.REVOKED]
    if not revoked:
        raise Failure(Code.CONFIG, f"there are {RECORDS_MAX} credentials already: revoke one")
    oldest = min(revoked, key=lambda record: record.changed_ns)
    tables.delete(SETTINGS, BY_NAME + oldest.credential.name.encode())


def check_limits(limits: RateLimits) -> None:
    if limits.requests_per_s and limits.requests_per_s < REQUESTS_PER_S_MIN:
        raise Failure(Code.CONFIG, f"the lowest limit is {REQUESTS_PER_S_MIN} requests a second")
    if limits.bytes_per_s and limits.bytes_per_s < BYTES_PER_S_MIN:
        raise Failure(Code.CONFIG, f"the lowest limit is {BYTES_PER_S_MIN >> 20} MiB a second")
    if limits.connections < 1:
        raise Failure(Code.CONFIG, "a credential needs at least one connection")


def create_credential(transaction: Transaction, command: CreateCredential) -> Done:
    """See `CreateCredential`."""
    credential = command.credential
    must_have_level(transaction.level)
    if not CREDENTIAL_NAME.fullmatch(credential.name):
        raise Failure(Code.CONFIG, f"{credential.name!r}: {CREDENTIAL_NAME_RULE}")
    existing = find(transaction.tables, credential.name)
    if existing is not None and existing.credential == credential:
        return Done()
    if existing is not None and existing.state is not CredentialState.REVOKED:
        text = f"the credential {credential.name!r} exists: revoke it, or choose another name"
        raise Failure(Code.ERRNO, text, errno=errno.EEXIST)
    check_limits(command.limits)
    if credential.user is not None and len(credential.user.groups) > GROUPS_MAX:
        raise Failure(Code.CONFIG, f"the user of a credential has at most {GROUPS_MAX} groups")
    if credential.role is Role.VOLUME:
        must_be_writable(transaction.tables)  # a mirror gets them from its source
        _check_volume(transaction, credential.volume)
    record = CredentialRecord(
        credential, command.verifier, command.limits, changed_ns=transaction.now_ns
    )
    make_space(transaction.tables, credential.name)
    put(transaction.tables, record)
    return Done()


def must_have_level(level: int) -> None:
    if level < TENANTS:
        text = "there are no credentials until all servers run dfs 0.12.0"
        raise Failure(Code.CONFIG, f"{text} or newer: see `dfs status`")


def _check_volume(transaction: Transaction, volume: int) -> None:
    if not volume_rows.is_ready(transaction.tables, volume):
        raise Failure(Code.CONFIG, "the directory is no volume: see `dfs volume create`")


# -- sessions


def of_session(tables: Readable, session: int) -> Credential | None:
    """Return the credential of a session. None: it has the cluster key, or does not exist."""
    if not 0 < session < NUMBER_END:
        return None
    stored = tables.get(SETTINGS, BY_SESSION + key(session))
    return None if stored is None else _decoded_credential(stored)


def sessions(tables: Readable) -> Iterator[tuple[int, Credential]]:
    """Yield all limited sessions."""
    for at, stored in tables.scan(SETTINGS, BY_SESSION, BY_SESSION + b"\xff"):
        yield key_number(at[len(BY_SESSION) :]), decode_as(Credential, decode_blob(stored))


def count_sessions(tables: Readable, credential: Credential) -> int:
    return sum(other.number == credential.number for _, other in sessions(tables))


def begin_session(tables: Tables, session: int, credential: Credential) -> None:
    """Raises UNAUTHENTICATED if a revocation came first in the log."""
    must_be_active(tables, credential)
    tables.put(SETTINGS, BY_SESSION + key(session), encode_blob(encode(credential)))


def end_session(tables: Tables, session: int) -> None:
    tables.delete(SETTINGS, BY_SESSION + key(session))
