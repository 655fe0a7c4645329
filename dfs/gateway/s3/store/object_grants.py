"""Keeps an object's ACL and owner from following its file into another bucket. Pure.

A record that gives anybody rights names its bucket. Those of earlier releases get the name in one
pass over each bucket (`upkeep`). After that, an older file without it has come from elsewhere.
"""

from dfs.gateway.s3.store.access_settings import ACLS_BOUND_SINCE
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.record import Found, Grant, Lock
from dfs.gateway.s3.store.versions import MARK
from dfs.rules.namespace import flags


def is_foreign(found: Found, bucket: Bucket) -> bool:
    """Whether the object was put into another bucket."""
    return found.record.bucket not in ("", bucket.name)


def lacks_bucket(found: Found, bucket: Bucket) -> bool:
    """Whether an earlier release has stored a grant to a third party."""
    if found.record.bucket or not found.record.acl:
        return False
    owners = f"uid:{found.attributes.uid}", f"uid:{bucket.owner}"
    return any(grant.who not in owners for grant in found.record.acl)


def is_sealed_in(found: Found) -> bool:
    """An operator has made the file immutable, so it can neither be moved nor get the name."""
    return bool(found.attributes.flags & flags.FIXED) and found.record.lock == Lock()


def acl_of(found: Found, bucket: Bucket) -> tuple[Grant, ...] | None:
    """The grants that count in this bucket."""
    if is_foreign(found, bucket):
        return None
    if lacks_bucket(found, bucket) and not found.name.startswith(MARK) and not is_sealed_in(found):
        is_older = found.attributes.btime_ns < bucket.settings.get(ACLS_BOUND_SINCE, 0)
        return None if is_older else found.record.acl
    return found.record.acl
