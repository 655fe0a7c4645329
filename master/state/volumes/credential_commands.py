"""Changes existing credentials: by commands, in a recovery, and at a mirror.

Invariant: a revoked credential never becomes active again.

A mirror has exactly the volume credentials of its source, since its inode numbers are the source's.
Monitors and operators belong to one site, so a source cannot give anybody a role at its mirror.
"""

import errno
import logging
from collections.abc import Iterable

from msgspec.structs import replace

from dfs.config.key_file import CREDENTIAL_NAME
from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.credentials import (
    CredentialRecord,
    CredentialState,
    FollowCredential,
    FollowRetained,
    LimitCredential,
    ResumeCredential,
    RetainedLimits,
    RevokeCredential,
    Role,
)
from dfs.net.rpc.codec import decode_as
from dfs.rules.namespace.records import decode_blob
from dfs.rules.namespace.tables import Tables
from dfs.runtime.disk import WriteBatch
from master.state.level import level_at_least
from master.state.mirror import records as mirror
from master.state.old_levels import EVERY_DAY
from master.state.transaction import Transaction
from master.state.volumes import credentials, volume_borders, volume_rows
from master.tables import SETTINGS

log = logging.getLogger(__name__)


def revoke_credential(transaction: Transaction, command: RevokeCredential) -> Done:
    _set_state(transaction, _named(transaction.tables, command.name), CredentialState.REVOKED)
    return Done()


def resume_credential(transaction: Transaction, command: ResumeCredential) -> Done:
    _set_state(transaction, _unrevoked(transaction.tables, command.name), CredentialState.ACTIVE)
    return Done()


def limit_credential(transaction: Transaction, command: LimitCredential) -> Done:
    record = _unrevoked(transaction.tables, command.name)
    credentials.check_limits(command.limits)
    if command.limits != record.limits:
        changed = replace(record, limits=command.limits, limited_ns=transaction.clock_ns)
        credentials.put(transaction.tables, changed)
    return Done()


def _named(tables: Tables, name: str) -> CredentialRecord:
    record = credentials.find(tables, name)
    if record is None:
        text = f"there is no credential {name!r}: see `dfs credential list`"
        raise Failure(Code.CONFIG, text, errno=errno.ENOENT)
    return record


def _unrevoked(tables: Tables, name: str) -> CredentialRecord:
    record = _named(tables, name)
    if record.state is CredentialState.REVOKED:
        raise Failure(Code.CONFIG, f"the credential {name!r} is revoked for good: create a new one")
    return record


def _set_state(transaction: Transaction, record: CredentialRecord, state: CredentialState) -> None:
    if record.state is not state:
        changed = replace(record, state=state, changed_ns=transaction.now_ns)
        credentials.put(transaction.tables, changed)


def suspend_all(tables: Tables, batch: WriteBatch, now_ns: int) -> None:
    """Prepare a state from which masters are founded again. It may lack later revocations."""
    for at, _ in tables.scan(SETTINGS, credentials.BY_SESSION, credentials.BY_SESSION + b"\xff"):
        batch.delete(SETTINGS, at)
    for at, stored in tables.scan(SETTINGS, credentials.BY_NAME, credentials.BY_NAME + b"\xff"):
        try:
            record = decode_as(CredentialRecord, decode_blob(stored))
        except Failure:
            log.warning("the record %r is damaged and left out: create it again", at)
            batch.delete(SETTINGS, at)
            continue
        if record.is_active:
            suspended = replace(record, state=CredentialState.SUSPENDED, changed_ns=now_ns)
            batch.put(SETTINGS, *credentials.stored_form(suspended))


# -- at a mirror


def to_follow(
    tables: Tables, at_source: Iterable[CredentialRecord]
) -> list[RevokeCredential | FollowCredential]:
    """Return the commands that give a mirror the volume credentials of its source."""
    if not mirror.is_mirror(tables):
        return []
    theirs = {record.credential: record for record in at_source}
    commands: list[RevokeCredential | FollowCredential] = []
    for own in credentials.records(tables):
        if own.credential.role is Role.VOLUME and own.state is not CredentialState.REVOKED:
            same = theirs.get(own.credential)
            if same is None or same.state is CredentialState.REVOKED:
                commands.append(RevokeCredential(own.credential.name))
    commands += [FollowCredential(one) for one in theirs.values() if _is_taken(tables, one)]
    return commands


def follow_credential(transaction: Transaction, command: FollowCredential) -> Done:
    if _is_taken(transaction.tables, command.record):
        credentials.check_limits(command.record.limits)
        credentials.make_space(transaction.tables, command.record.credential.name)
        credentials.put(transaction.tables, command.record)
        volume_borders.adopt(transaction, command.record.credential.volume)
    return Done()


def _is_taken(tables: Tables, theirs: CredentialRecord) -> bool:
    """Whether a record of the source replaces what the mirror has under its name."""
    credential = theirs.credential
    if credential.role is not Role.VOLUME or not CREDENTIAL_NAME.fullmatch(credential.name):
        return False
    own = credentials.find(tables, credential.name)
    if own == theirs or theirs.state is CredentialState.REVOKED:
        return False
    site = mirror.site_of(tables)
    if not has_numbers_of_source(tables):
        return False
    if not volume_rows.is_ready(tables, credential.volume) and site.current_ns < theirs.changed_ns:
        return False  # the directory may still have files from before it became a volume
    if own is not None and own.state is CredentialState.REVOKED:
        return own.credential.number != credential.number
    return own is None or own.credential.role is Role.VOLUME


def has_numbers_of_source(tables: Tables) -> bool:
    """Otherwise a volume's number may still mean another directory here."""
    site = mirror.site_of(tables)
    return mirror.is_mirror(tables) and site.landed is not None and not site.is_demoted


def limits_to_follow(tables: Tables, at_source: RetainedLimits) -> list[FollowRetained]:
    """Return the commands that give a mirror's volumes the source's limits of history."""
    if not level_at_least(tables, EVERY_DAY) or not has_numbers_of_source(tables):
        return []
    return [
        FollowRetained(inode, limit)
        for inode, limit in at_source
        if (own := volume_rows.find(tables, inode))
        and own.retained_max != limit
        and (limit or 0) >= 0
    ]


def follow_retained(transaction: Transaction, command: FollowRetained) -> Done:
    volume = volume_rows.find(transaction.tables, command.volume)
    if volume is not None and has_numbers_of_source(transaction.tables):
        volume_rows.put(transaction.tables, replace(volume, retained_max=command.retained_max))
    return Done()
