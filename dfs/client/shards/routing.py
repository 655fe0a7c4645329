"""To which shard a router sends each request for a leader (S4).

Every request that a leader takes is in exactly one of the three tables, which a test checks.
"""

from operator import attrgetter
from types import MappingProxyType

from dfs.net.rpc.codec import Message

# These go to the shard of the inode or identity in that field; if it is 0, to the first shard.
BY_FIELD = MappingProxyType(
    {
        **dict.fromkeys(("GetChunks", "GetNames", "StatFs", "StartCheck"), "inode"),
        **dict.fromkeys(("OpenInode", "CloseInode", "ChangeLocks", "JudgePast"), "inode"),
        **dict.fromkeys(("PinVersion", "LocateChunk", "AssignIdentity"), "inode"),
        **dict.fromkeys(("SetVolume", "BindVolume", "HoldVolume", "GetOpenFiles"), "inode"),
        **dict.fromkeys(("ListLost", "ListEmptied", "ShowLost", "BringBack"), "directory"),
        **dict.fromkeys(("EmptyTrash", "PurgeLost", "SetKeep", "GetKeep"), "directory"),
        **dict.fromkeys(("ExpectCopyMove", "ReadEntries", "GetSight"), "directory"),
        "CreateCredential": "credential.volume",
        **dict.fromkeys(("FindLosses", "ListDifferences", "TraceFiles"), "top"),
        "GetHolder": "number",
        "PassIdentity": "identity.holder",
        "RestorePage": "step.directory",
    }
)

# Each shard answers these for itself. A router asks the first of its `shards`, so a caller that
# means another one, or all, goes through `client_of` or `clients`.
PER_SHARD = (
    *("AuditSettings", "RecordEvents", "GetAudit", "FollowCheck", "MendFindings"),
    *("DefineClass", "ListClasses", "ApplyClasses", "CompactClasses"),
    *("AcceptDisk", "SetServerMode", "RemoveServer", "GetRepairStatus", "GetMasters", "ResetTime"),
    *("LimitCredential", "ResumeCredential", "RevokeCredential", "ListCredentials"),
    *("PlanErasure", "BeginErasure", "GetErasure", "ListErasures", "FindErased"),
    *("GetChanges", "TurnFeedOff", "ExpectSearch", "GetSearch", "GetIdentities", "FindLossesOf"),
    *("Follow", "Demote", "Promote", "PauseMirror", "Verify", "EndMirror", "GetMirror"),
    *("GetSessions", "GetLeases", "GetLocks", "DropSession", "GetRecovery"),
    *("CreateSnapshot", "ListSnapshots", "RemoveSnapshot", "SetSchedule", "SetAccess"),
    *("ListTouched", "GetParents", "GetQuotas", "GetUsage", "GetVolumes"),
    *("CompareFiles", "CheckGrowth", "FindWriters"),
    *("PutShard", "GetJunctions", "ListAlerts", "DismissAlert"),
)

# These pass no router: a session, a server or a mirror's link sends them to its own leader.
UNROUTED = (
    *("OpenSession", "CloseSession", "RegisterOpens", "InheritLocks", "GetRows", "ReturnLeases"),
    *("Submit", "SubmitDone", "TakeInodes", "TakeChunks", "MoveAway", "AnnounceSize"),
    *("Inherit", "DropRemains"),
    *("ReportAccess", "ReportUse", "GatewayKeys", "SearchReport"),
    *("RegisterServer", "Heartbeat", "TellEpochs", "CountMissingDisks", "GetAdmissions"),
    *("ReportReplicas", "ReportSuspicions", "ReportBusy"),
    *("LocatePacks", "PlaceBody", "FindSimilar"),
    *("NextMark", "ReadRows", "HoldMarks", "BeginRound", "DropRound", "LinkReport"),
    *("NoteProgress", "NoteCurrent", "NoteVerified", "PlanExtent", "StageRows", "StageExtent"),
    *("CopyClasses", "CopyCredentials"),
)


def subject_of(message: Message) -> int:
    """Return the inode or identity that a request to a leader is about; 0 if there is none."""
    field = BY_FIELD.get(type(message).__name__)
    return attrgetter(field)(message) if field else 0
