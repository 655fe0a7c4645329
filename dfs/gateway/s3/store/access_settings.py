"""The entries of `Bucket.settings` that decide about access. Pure.

StrictAccess        true in new buckets. Only gateways of 0.20.0 read it, during an upgrade
AclsBoundSince      a time in ns. Objects from before it that belong here say so in their record
LifecycleCaller     [uid, gid, further groups]: who has put the lifecycle rules
"""

from collections.abc import Mapping
from typing import Any

from dfs.messages.common import ROOT, Credentials

STRICT = "StrictAccess"
ACLS_BOUND_SINCE = "AclsBoundSince"
LIFECYCLE_CALLER = "LifecycleCaller"


def of_new_bucket(created_ns: int) -> dict[str, Any]:
    return {STRICT: True, ACLS_BOUND_SINCE: created_ns}


def encode_caller(caller: Credentials) -> list[Any]:
    return [caller.uid, caller.gid, list(caller.groups)]


def lifecycle_caller(settings: Mapping[str, Any]) -> Credentials:
    """Rules that an earlier release has stored are root's."""
    if LIFECYCLE_CALLER not in settings:
        return ROOT
    uid, gid, groups = settings[LIFECYCLE_CALLER]
    return Credentials(uid, gid, tuple(groups))
