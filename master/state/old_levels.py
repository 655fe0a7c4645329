"""The levels below the floor, by their features. Only the state machine still checks them.

An entry of an old log must have the effect that it had when it was committed (`dfs.rules.levels`).
"""

HISTORY = 2  # the level of snapshots, the trash, the feed and deferred sizes
RETENTION = 3  # the level of whole trees in the trash, evictions, and records of clock jumps
AT_REST = 4  # the level of overlays, storage classes and packs
SYNC = 5  # the level of sync clients, and of snapshots with cursors
MIRROR = 7  # the level of a second site
OFFICE = 8  # the level of the audit trail, search, purging single lost names, and inheriting locks
IDENTITY = 9  # the level from which a saved file keeps its identity, and all else of 0.10.0
SPEED = 10  # the level of batched and compressed reads, the disk cache, and all else of 0.11.0
TENANTS = 11  # the level of volumes and credentials, and all else of 0.12.0
EVERY_DAY = 12  # the level of shares in synced folders, full names, and all else of 0.13.0
SHARDS = 12  # the level of shards, junctions and regions
HARDWARE = 13  # the level of the chunkservers' index of headers, and all else of 0.14.0
QUOTA_RENAMES = 13  # the level from which a rename between quotas keeps its inodes
MIRRORED_VOLUMES = 13  # the level from which a mirror gets volumes without credentials, too
FIRST_WRITES = 14  # the level from which `ReplaceChunk` may commit a write
REWIND = 15  # the level of rewinds, hourly snapshots, and alerts about mass changes
FLAT_MAPS = 15  # the level from which an overlay's location lacks the maps of its bases
TWO_WAY_TIERS = 16  # the level of classes whose idle files return when they are read
LAST_DELETION = 17  # the level from which the trash does not thin out the last deletion of a name
ACCESS_RULES = 19  # the level of `ChargeDirectory`, revoked temporary keys, and short names of keys
OWN_UNDOS = 19  # the level from which the snapshot before a rewind belongs to a person
KEPT_TRUNCATIONS = 19  # the level of `SetAttributes.keep`
ALERT_SCOPES = 19  # the level from which an alert has its folders, and the owners of its files
READ_ONLY_TRASH = 20  # the level from which the state machine refuses changes of the trash's files
ONE_QUOTA_RECORD = 20  # the level from which a new quota leaves one audit record
