"""The requests that each role may send to masters and chunkservers. All others are refused.

A monitor changes nothing. Neither it nor an operator learns names or contents of files, and neither
can remove data. What the requests of a volume may name is checked by `master.access` and
`chunkserver.access.token_checks`.
"""

import errno
from types import MappingProxyType

from dfs.errors import INSUFFICIENT, Code, Failure
from dfs.messages import (
    audit,
    batched_reads,
    chunks,
    classes,
    cluster,
    erasure,
    load,
    locks,
    metadata,
    mirror,
    new_chunks,
    remains,
    rewind,
    rows,
    scrubbing,
    search,
    sessions,
    sizes,
    snapshots,
    trash,
)
from dfs.messages.credentials import Credential, Role

_SESSION = (
    cluster.GetMasters,
    metadata.OpenSession,
    metadata.RegisterOpens,
    metadata.CloseSession,
)
_VOLUME_AT_MASTERS = (
    rewind.CheckGrowth,
    rewind.CompareFiles,
    rewind.FindWriters,
    rewind.ListDifferences,
    rewind.TraceFiles,
    classes.ReportUse,
    erasure.FindErased,
    locks.ChangeLocks,
    locks.InheritLocks,
    metadata.CloseInode,
    metadata.GetChunks,
    metadata.MoveAway,
    metadata.OpenInode,
    metadata.ReportAccess,
    metadata.StatFs,
    metadata.Submit,
    metadata.SubmitDone,
    metadata.TakeChunks,
    metadata.TakeInodes,
    remains.DropRemains,
    remains.Inherit,
    mirror.PinVersion,
    rows.GetRows,
    rows.ReturnLeases,
    sizes.AnnounceSize,
    snapshots.CreateSnapshot,
    snapshots.ListSnapshots,
    trash.BringBack,
    trash.FindLosses,
    trash.GetKeep,
    trash.JudgePast,
    trash.ListEmptied,
    trash.ListLost,
    trash.RestorePage,
    trash.ShowLost,
)
_VOLUME_AT_CHUNKSERVERS = (
    batched_reads.ChunksUsed,
    batched_reads.ReadChunks,
    chunks.CheckBlocks,
    chunks.ClearBlocks,
    chunks.CutChunk,
    chunks.GetDataMap,
    chunks.InspectReplica,
    chunks.ReadChunk,
    chunks.ReadTable,
    chunks.ReadTables,
    chunks.SyncChunk,
    chunks.WriteChunk,
    new_chunks.CreateChunks,
)
_HEALTH = (
    classes.ListClasses,
    cluster.GetClusterStatus,
    cluster.GetRepairStatus,
    load.GetLoad,
    mirror.GetMirror,
    scrubbing.GetScrubStatus,
    scrubbing.ListQuarantine,
    search.GetSearch,
    sessions.GetSessions,
    snapshots.ListSnapshots,
)
_MAINTENANCE = (
    audit.RecordEvents,
    cluster.AcceptDisk,
    cluster.GetStateDigest,
    cluster.RemoveServer,
    cluster.SetServerMode,
    scrubbing.ControlScrub,
    sessions.DropSession,
    snapshots.CreateSnapshot,
)

ALLOWED = MappingProxyType(
    {
        Role.VOLUME: frozenset[type]((*_SESSION, *_VOLUME_AT_MASTERS, *_VOLUME_AT_CHUNKSERVERS)),
        Role.MONITOR: frozenset[type]((*_SESSION, *_HEALTH)),
        Role.OPERATOR: frozenset[type]((*_SESSION, *_HEALTH, *_MAINTENANCE)),
    }
)


def check_allowed(credential: Credential, kind: type) -> None:
    """Raise EACCES unless the credential's role may send that request."""
    if kind not in ALLOWED[credential.role]:
        raise insufficient(credential, kind)


def insufficient(credential: Credential, kind: type) -> Failure:
    """Return the error that says what would allow the request."""
    others = [role for role in Role if role is not credential.role and kind in ALLOWED[role]]
    if kind is snapshots.CreateSnapshot:  # a volume's credential may send it only for a rewind
        others = [Role.OPERATOR]
    needed = "the cluster key"
    if others:
        other = "a volume's credential" if others[0] is Role.VOLUME else f"the role {others[0]}"
        needed = f"{other} or {needed}"
    is_for_volume = credential.role is Role.VOLUME
    rights = "only opens a volume" if is_for_volume else f"has the role {credential.role}"
    text = f"the credential {credential.name!r} {rights}, and this ({kind.__name__}) needs {needed}"
    return Failure(Code.ERRNO, text, errno=errno.EACCES, detail=INSUFFICIENT)
