"""The trash: names that were lost, and the files and directories that they led to.

A name is lost when it is removed, or when a rename makes it lead to another file. Truncating a file
to 0 bytes loses its contents; they are kept as a file of their own. The rules of the namespace know
nothing of it.

    records    the format of a lost name, its indexes, and looking it up
    losses     records what operations lose, and decides for how long it is kept
    versions   thins out the versions of a file, and moves them with it
    trees      which lost names make up a removed tree, and keeps them as long as its top
    openings   remembers who was kept out of a directory that has been opened
    heirs      follows a file from its earlier inodes to the present one
    fates      stores that, for as long as snapshots or the trash need it
    expiry     keeps inodes for their records, and purges records: in time, or early
    read_only  refuses changes of the files that only the trash has

`master.state.trash.restoring` brings names back.

An inode without names first becomes an orphan, like any other. Once nobody has it open, the reaper
frees it, or finds that a lost name leads to it. Then it is *kept*: it stands in `orphans` under its
number plus 2^63, where the reaper does not look. When its last record is purged, it becomes an
orphan again. A kept inode counts against no quota.

Below `TREES_LEVEL` every function here has the effects that it had in release 0.3.0.
"""

from master.state.trash.expiry import (
    evict_lost,
    forget,
    forget_days,
    forget_lost,
    keep,
    keep_lost,
    wake_kept,
)
from master.state.trash.losses import (
    BRIEF_MAX,
    BRIEF_NS,
    LEAST_NS,
    LEAST_REMOVED_NS,
    TIMES_AS_LONG,
    Entries,
    are_first_losses,
    follow,
    who,
)
from master.state.trash.records import (
    BY_INODE,
    BY_TIME,
    COUNT,
    DAY_NS,
    DAYS,
    DAYS_MAX,
    HIDDEN,
    KEEPS,
    LEVEL,
    LOOKS_AT,
    NAMES,
    TREES_LEVEL,
    Found,
    Lost,
    Note,
    Page,
    count,
    days_of,
    ending,
    find,
    holds_names,
    in_directory,
    is_kept,
    leads_to,
    lost_names,
    next_holder,
    of_name,
    page,
    records_of,
    take_record,
)
from master.state.trash.versions import BACKUP, VERSIONS_MAX

__all__ = [
    "BACKUP",
    "BRIEF_MAX",
    "BRIEF_NS",
    "BY_INODE",
    "BY_TIME",
    "COUNT",
    "DAYS",
    "DAYS_MAX",
    "DAY_NS",
    "HIDDEN",
    "KEEPS",
    "LEAST_NS",
    "LEAST_REMOVED_NS",
    "LEVEL",
    "LOOKS_AT",
    "NAMES",
    "TIMES_AS_LONG",
    "TREES_LEVEL",
    "VERSIONS_MAX",
    "Entries",
    "Found",
    "Lost",
    "Note",
    "Page",
    "are_first_losses",
    "count",
    "days_of",
    "ending",
    "evict_lost",
    "find",
    "follow",
    "forget",
    "forget_days",
    "forget_lost",
    "holds_names",
    "in_directory",
    "is_kept",
    "keep",
    "keep_lost",
    "leads_to",
    "lost_names",
    "next_holder",
    "of_name",
    "page",
    "records_of",
    "take_record",
    "wake_kept",
    "who",
]
