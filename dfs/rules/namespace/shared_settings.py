"""The settings that all shards have alike, without what each has for itself. Pure.

Masters report checksums of these terms (`master.shards.status`), and `dfs shard sync` makes them
equal (`dfs.admin.shard_settings`).
"""

from collections.abc import Sequence
from datetime import UTC, datetime

from dfs.messages.classes import StorageClass
from dfs.messages.credentials import CredentialRecord, CredentialState
from dfs.messages.snapshots import Schedule


def class_terms(one: StorageClass, known: Sequence[StorageClass]) -> tuple[object, ...]:
    """Each shard numbers its classes itself, and has the code and tier that its servers allow."""
    then = next((other.name.lower() for other in known if other.number == one.then), "")
    terms = one.name.lower(), one.after_s, then, one.idle_s, one.erase_within_s, one.key, one.bucket
    return (*terms, one.returns) if one.returns else terms  # as older releases compute it


def schedule_terms(one: Schedule) -> tuple[int, ...]:
    """Snapshots are named after the time at which they are due, so that has to agree (S9)."""
    terms = one.every_s, one.keep, one.due_ns // 10**9 % one.every_s
    return (*terms, 1) if one.if_changed else terms  # older releases compute the same checksum


def name_at(time_ns: int) -> bytes:
    """Return the name of a snapshot of that time."""
    return datetime.fromtimestamp(time_ns // 10**9, UTC).strftime("%Y-%m-%dT%H.%MZ").encode()


def role_terms(record: CredentialRecord) -> tuple[object, ...]:
    """Return () for the credential of a volume, which only its shard has, and for a revoked one."""
    if record.credential.volume or record.state is CredentialState.REVOKED:
        return ()
    return record.credential.name, record.credential.number, record.limits
