"""Broken disk caches: what is trusted, and what is stored."""

from dfs.client.disk_cache import file, validation
from dfs.client.disk_cache import format as formats
from dfs.client.disk_cache.cache import DiskCache, is_current
from dfs.client.disk_cache.chunks import CachedChunks
from master.backup import refounding
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps

WRONG_BYTES = ("packed files hold", "overlays hold")
NO_MEMORY = {"read_cache_bytes": 0}


@mutant("disk-cache", *WRONG_BYTES, seeds=8, faults=("damage_cache",), knobs=NO_MEMORY)
def use_damaged_cache(taps: Taps) -> None:
    """Cached blocks are not verified."""
    taps.replace(file, "are_intact", lambda entries, data: True)


@directed("a_power_cut_leaves_entries_without_their_data")
def use_torn_cache(taps: Taps) -> None:
    """Cached blocks are not verified after a power cut."""
    use_damaged_cache(taps)


@mutant("disk-cache", *WRONG_BYTES, seeds=8, faults=("roll_cache_back",), knobs=NO_MEMORY)
def trust_unfrozen_blocks(taps: Taps) -> None:
    """Cached blocks agree with any checksum table."""
    taps.replace(validation, "agree", lambda entries, table: True)


@directed("a_write_between_two_sessions_is_seen")
def trust_what_is_frozen_now(taps: Taps) -> None:
    """A cached block is trusted if its chunk was frozen or packed after it was fetched."""
    taps.edit(is_current, " and all(entry.stamp == stamp for entry in entries)", "")


@directed("a_frozen_chunk_that_loses_unsynced_data_is_fetched_again")
def cache_without_versions(taps: Taps) -> None:
    """A cached block of a frozen chunk is trusted after a resync."""
    taps.edit(formats.stamp_of, "location.recipe is not None", "location.shared")


@directed("an_open_file_sees_the_writes_of_others")
def keep_checksum_tables(taps: Taps) -> None:
    """A checksum table outlives the lease under which it was fetched."""
    taps.replace(CachedChunks, "invalidate", lambda self: None)
    taps.edit(CachedChunks._table, " or table.location is not location", "")


@directed("an_open_file_sees_its_own_writes")
def cache_beneath_own_writes(taps: Taps) -> None:
    """A client reads from its disk cache what it has overwritten."""
    taps.replace(CachedChunks, "_bypasses", lambda self, location: False)


@directed("two_clusters_with_one_name_share_a_directory")
def cache_by_handle_alone(taps: Taps) -> None:
    """Cached blocks do not name their cluster."""
    taps.edit(formats.key_of, "location.founding", "1")


@directed("masters_from_an_old_dump_trust_nothing_that_was_cached")
def keep_the_founding(taps: Taps) -> None:
    """Masters that are founded from a dump keep its id."""
    taps.replace(refounding, "renew_id", lambda batch, random: None)


@directed("a_file_that_gets_a_key_leaves_the_cache")
def cache_what_has_a_key(taps: Taps) -> None:
    """Files of an encrypted class are cached."""
    taps.replace(DiskCache, "accepts", lambda self, location: location.founding > 0)
