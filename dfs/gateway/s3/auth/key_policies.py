"""The policies of limited and temporary keys. Pure.

They have the syntax of bucket policies, without a Principal. They grant nothing: a request needs
the permission of the key's user, and also an Allow from each policy of the key.
"""

import json
from functools import lru_cache

from dfs.gateway.s3.auth import authorization, mount_access
from dfs.gateway.s3.auth.authorization import Policy
from dfs.gateway.s3.auth.keys import ANYBODY
from dfs.gateway.s3.auth.policy import actions, texts
from dfs.gateway.s3.auth.policy.actions import Target
from dfs.gateway.s3.auth.policy.operators import items, matches
from dfs.gateway.s3.auth.policy_context import Context

TEXT_MAX_BYTES = 20 << 10
STORED_MAX_BYTES = 6144  # without white space, like the next one; both are Amazon's limits
SESSION_MAX_BYTES = 2048
CACHED_POLICIES = 256

_READING = ("s3:Get*", "s3:List*")
_WRITING = (
    "s3:AbortMultipartUpload",
    "s3:CreateBucket",  # rclone and others try it before they upload
    "s3:DeleteObject*",
    "s3:PutObject",
    "s3:PutObject*Tagging",
    "s3:RestoreObject",
)
# With these a key could have others, or the gateway, do what it may not do itself.
_DELEGATING_BUCKET = (
    "s3:DeleteBucketPolicy",
    "s3:PutBucketAcl",
    "s3:PutBucketNotification",
    "s3:PutBucketOwnershipControls",
    "s3:PutBucketPolicy",
    "s3:PutBucketPublicAccessBlock",
    "s3:PutLifecycleConfiguration",
)
_DELEGATING_OBJECT = ("s3:PutObjectAcl", "s3:PutObjectVersionAcl")


def checked(text: str, most_bytes: int) -> str:
    """Return a new policy without white space. Raises S3Error MalformedPolicy."""
    text_of_limit = f"the policy may have {most_bytes} bytes without white space: shorten it"
    if len(text) > TEXT_MAX_BYTES:
        raise texts.malformed(text_of_limit)
    policy = texts.decoded(text)
    compact = json.dumps(policy, separators=(",", ":"), ensure_ascii=False)
    if len(compact.encode()) > most_bytes:
        raise texts.malformed(text_of_limit)
    texts.must_be_understood(policy, bucket=None)
    return compact


def parsed(text: str) -> Policy:
    """Return a stored policy in the form that `allows` takes."""
    return texts.of_text(text, None).policy


def buckets_left_open(text: str) -> list[str]:
    """The ARNs of buckets whose calls a Deny would cover in MinIO, but not here or at Amazon."""
    found = []
    for statement in parsed(checked(text, STORED_MAX_BYTES))["Statement"]:
        meant = [one for action in statement.get("Action", ()) for one in actions.meant_by(action)]
        if statement["Effect"] == "Deny" and Target.BUCKET in map(actions.TARGETS.get, meant):
            resources = statement.get("Resource", ())
            buckets = [one.removesuffix("/*") for one in resources if one.endswith("/*")]
            named = [arn for arn in buckets if "/" not in arn]
            found += [arn for arn in named if not any(matches(one, arn) for one in resources)]
    return found


@lru_cache(maxsize=CACHED_POLICIES)
def for_buckets(buckets: tuple[str, ...], *, read_only: bool) -> Policy:
    """Return the policy for the objects of these buckets, or of all. It changes no settings."""
    resources = [f"arn:aws:s3:::{name}{keys}" for name in buckets for keys in ("", "/*")]
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": [*_READING] if read_only else [*_READING, *_WRITING],
        "Resource": resources or "*",
    }
    return {"Statement": [statement]}


def allows(policy: Policy, action: str, resource: str, context: Context) -> bool:
    """Whether the policy allows the action. `resource` is a bucket, or bucket/key.

    A wildcard covers an action that delegates rights only if the key has those rights itself.
    """
    if not authorization.decide(policy, ANYBODY, action, resource, context):
        return False
    if action in _DELEGATING_BUCKET:
        has_rights = _has_all_objects(policy, resource)
    elif action in _DELEGATING_OBJECT:
        has_rights = allows(policy, "s3:GetObject", resource, context)
    else:
        return True
    return has_rights or _allows_by_name(policy, action, resource, context)


def _has_all_objects(policy: Policy, bucket: str) -> bool:
    has_denial = any(statement["Effect"] == "Deny" for statement in policy["Statement"])
    permitted = mount_access.by_policy(policy, bucket).get("*", set())
    return not has_denial and permitted >= mount_access.WRITING


def _allows_by_name(policy: Policy, action: str, resource: str, context: Context) -> bool:
    naming = [
        statement
        for statement in policy["Statement"]
        if action.lower() in map(str.lower, items(statement.get("Action")))
    ]
    return bool(authorization.decide({"Statement": naming}, ANYBODY, action, resource, context))


def denies(policy: Policy, action: str, context: Context, resource: str = "") -> bool:
    """Whether the policy has a Deny for the action. Some actions concern no resource."""
    return authorization.decide(policy, ANYBODY, action, resource, context) is False


def shows(policy: Policy, bucket: str, context: Context) -> bool:
    """Whether ListBuckets has the bucket. As in MinIO, a key sees those that it may look into."""
    return (
        allows(policy, "s3:ListAllMyBuckets", "", context)
        or allows(policy, "s3:ListBucket", bucket, context)
        or allows(policy, "s3:GetBucketLocation", bucket, context)
    )
