"""What any master says of its shard in its status."""

import struct
from collections.abc import Iterable
from contextlib import suppress

import xxhash

from dfs.errors import Failure
from dfs.messages.shards import Hold, Shards, ShardStatus
from dfs.rules.namespace import shard_inodes
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.shared_settings import class_terms, role_terms, schedule_terms
from dfs.rules.namespace.tables import Tables
from master.shared import Shared
from master.state import queries, snapshots
from master.state.activity import audit
from master.state.packs import storage_classes
from master.state.volumes import credentials, shards, volume_holds, volume_rows


def shard_status(shared: Shared) -> ShardStatus | None:
    """Return None if there are neither shards nor regions."""
    config, tables = shared.config, shared.tables
    status = ShardStatus(config.shard, config.region)
    with suppress(Failure, struct.error):  # a record is damaged; the rest of the status is of use
        others, regions = shards.others(tables), volume_rows.regions(tables)
        if not (config.shard or config.region or others.shards or regions):
            return None
        status = ShardStatus(config.shard, config.region, others)
        numbers = shard_inodes.for_new_inodes(config.shard)
        return ShardStatus(
            number=config.shard,
            region=config.region,
            others=others,
            volumes=volume_rows.count(tables),
            numbers_used=max(0, queries.next_inode(tables) - numbers.start) / len(numbers),
            bound_to=regions,
            settings=_settings(tables),
            moving=sum(one.hold < Hold.OLD_COPY for one in volume_holds.listed(tables)),
            unaudited=_unaudited(tables, others),
        )
    return status


def _unaudited(tables: Tables, others: Shards) -> tuple[int, ...]:
    """Return the shards whose trail `dfs.admin.audit_settings` leaves off."""
    folders = audit.stored(tables).settings.folders
    own = (find_inode(tables, folder) for folder in folders)
    if not folders or any(found is not None and not found.quota for found in own):
        return ()
    audited = set(map(shard_inodes.shard_of, folders))
    return tuple(shard.number for shard in others.shards if shard.number not in audited)


def _settings(tables: Tables) -> tuple[tuple[str, int], ...]:
    classes = tuple(storage_classes.by_number(tables).values())
    schedules = map(schedule_terms, snapshots.schedules(tables))
    roles = filter(None, map(role_terms, credentials.records(tables)))
    return (
        ("storage classes", _checksum(class_terms(one, classes) for one in classes)),
        ("snapshot schedules", _checksum(schedules)),
        ("access to snapshots", int(snapshots.catalog(tables).root_only)),
        ("roles", _checksum(roles)),
    )


def _checksum(terms: Iterable[object]) -> int:
    return xxhash.xxh32_intdigest("\n".join(sorted(map(repr, terms))).encode())
