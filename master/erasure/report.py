"""Says what has become of an erasure's data in each place. Pure.

A place is erased only once the state records that. What is kept stays so (X10).
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from types import MappingProxyType

from dfs.admin.formatting import counted
from dfs.messages.erasure import Outcome, Place, PlaceReport
from dfs.messages.mirror import Role
from dfs.rules.namespace.tables import Tables
from master.erasure.cleaning import PLACES
from master.state.activity import audit
from master.state.erasure import records
from master.state.erasure.records import Erasure, Stage
from master.state.mirror.records import site_of

DAY_S = 86_400
_LAST_S = 253_402_300_799  # that a date can show
STAGES = MappingProxyType(
    {
        Place.FILES: Stage.REMOVING,
        Place.GATEWAYS: Stage.REMOVING,
        Place.SNAPSHOTS: Stage.HISTORY,
        Place.OPEN_FILES: Stage.FREEING,
    }
)
ABOUT = MappingProxyType(
    {
        Place.FILES: "names, earlier versions and the trash",
        Place.GATEWAYS: "S3 versions, uploads, shares, comments, notices and editors",
        Place.SNAPSHOTS: "all snapshots",
        Place.OPEN_FILES: "files that programs had open",
        Place.FEED: "the feed of changes",
        Place.PACKS: "packs, also in outside buckets",
        Place.CHUNKSERVERS: "replicas and the quarantine",
        Place.SEARCH: "the search index",
        Place.CACHES: "the disk caches of connected clients",
        Place.MASTERS: "the masters' stores, logs and dumps",
    }
)
OUTSIDE = (
    "other copies, laptops, clients that are away, exported dumps, log files, removed disks,"
    " freed disk blocks, and memory"
)


def places_of(tables: Tables, erasure: Erasure, waits: Mapping[Place, str]) -> list[PlaceReport]:
    """`waits` is what the leader's work waits for, by place."""
    found = [_of_stage(erasure, place, waits.get(place, "")) for place in STAGES]
    found.append(_other_files(erasure))
    found += (_of_cleaning(tables, erasure, place, waits.get(place, "")) for place in PLACES)
    found += (*_mirror(tables, erasure), *_audit(tables, erasure))
    if erasure.untraceable:
        text = f"{counted(erasure.untraceable, 'removed file')} had no path any more, and were open"
        text += " or in the trash. If they may matter, repeat the erasure when they are gone"
        found.append(PlaceReport(Place.UNTRACEABLE, Outcome.OUT_OF_REACH, text))
    return [*found, PlaceReport(Place.OUTSIDE, Outcome.OUT_OF_REACH, OUTSIDE)]


def _pending(place: Place, wait: str) -> PlaceReport:
    return PlaceReport(place, Outcome.PENDING, f"{ABOUT[place]}: {wait}" if wait else ABOUT[place])


def _of_stage(erasure: Erasure, place: Place, wait: str) -> PlaceReport:
    if erasure.stage > STAGES[place]:
        return PlaceReport(place, Outcome.ERASED, ABOUT[place])
    return _pending(place, wait)


def _other_files(erasure: Erasure) -> PlaceReport:
    if erasure.stage <= Stage.FREEING:
        return PlaceReport(Place.OTHER_FILES, Outcome.PENDING, "files that may have the same data")
    if not erasure.kept:
        return PlaceReport(Place.OTHER_FILES, Outcome.ERASED, "none is known to have the same data")
    text = (
        f"{erasure.kept:,} may have erased names or data: erase their paths with --id {erasure.id}"
    )
    return PlaceReport(Place.OTHER_FILES, Outcome.KEPT, text)


def _of_cleaning(tables: Tables, erasure: Erasure, place: Place, wait: str) -> PlaceReport:
    if erasure.stage < Stage.CLEANING:
        return _pending(place, "")
    cleaning = records.cleaning(tables)
    if erasure.stage == Stage.CLEANING and cleaning.done.get(place, 0) < erasure.cleaning:
        return _pending(place, wait)
    if left := (cleaning.left if erasure.stage == Stage.CLEANING else erasure.left).get(place):
        return PlaceReport(place, Outcome.KEPT, f"{left}: wipe that, and repeat the erasure")
    return PlaceReport(place, Outcome.ERASED, ABOUT[place])


def awaits_mirror(tables: Tables, erasure: Erasure) -> bool:
    is_source = site_of(tables).role == Role.SOURCE
    needs_it = erasure.has_mirror or erasure.stage == Stage.REMOVING
    return is_source and needs_it and erasure.mirror_kept is None and erasure.stage < Stage.CLOSED


def _mirror(tables: Tables, erasure: Erasure) -> Iterator[PlaceReport]:
    place, there = Place.MIRROR, f"see `dfs erasure {erasure.id}` there"
    if awaits_mirror(tables, erasure):
        yield PlaceReport(
            place, Outcome.PENDING, f"repeat the command there, with --id {erasure.id}"
        )
    elif erasure.mirror_kept:
        yield PlaceReport(place, Outcome.KEPT, f"the mirror has kept something: {there}")
    elif erasure.mirror_kept == 0:
        yield PlaceReport(place, Outcome.ERASED, "the mirror has repeated the erasure")
    elif erasure.has_mirror or site_of(tables).role == Role.MIRROR:
        yield PlaceReport(place, Outcome.OUT_OF_REACH, f"the other site: {there}")


def _audit(tables: Tables, erasure: Erasure) -> Iterator[PlaceReport]:
    """A mirror has the files of its source's trail, whether or not it has one of its own."""
    status = audit.stored(tables)
    if erasure.audit_days or status.trail:
        days = max(erasure.audit_days, status.settings.keep_days if status.trail else 0)
        until = datetime.fromtimestamp(min(erasure.begun_ns // 10**9 + days * DAY_S, _LAST_S), UTC)
        text = f"the audit trail has earlier paths and user names until {until:%Y-%m-%d}"
        yield PlaceReport(Place.AUDIT, Outcome.KEPT, f"{text}, and snapshots have its files")
