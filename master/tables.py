"""The names of the tables of a master's state.

They are the tables of the namespace's rows, and those of the masters' other records.
`dfs.rules.namespace.records` and `master.state.records` describe their keys and values.
"""

from dfs.rules.namespace.tables import CONTENTS as CONTENTS
from dfs.rules.namespace.tables import DENTRIES as DENTRIES
from dfs.rules.namespace.tables import DIRINDEX as DIRINDEX
from dfs.rules.namespace.tables import EXTENTS as EXTENTS
from dfs.rules.namespace.tables import INODES as INODES
from dfs.rules.namespace.tables import ROW_TABLES
from dfs.rules.namespace.tables import SYMLINKS as SYMLINKS
from dfs.rules.namespace.tables import XATTRS as XATTRS

CHUNKS = "chunks"
REPLICA_SETS = "replica_sets"
SESSIONS = "sessions"
ANSWERS = "answers"
ORPHANS = "orphans"
DELETIONS = "deletions"
SERVERS = "servers"
MODES = "modes"
QUOTAS = "quotas"
ROOMS = "rooms"
COUNTERS = "counters"
SETTINGS = "settings"

# All replicated tables, in the order in which the digest of the state takes them.
STATE_TABLES = (
    *ROW_TABLES,
    CHUNKS,
    REPLICA_SETS,
    SESSIONS,
    ANSWERS,
    ORPHANS,
    DELETIONS,
    SERVERS,
    MODES,
    QUOTAS,
    ROOMS,
    COUNTERS,
    SETTINGS,
)
