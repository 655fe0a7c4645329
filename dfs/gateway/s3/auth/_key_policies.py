"""The policies of limited and temporary keys. Pure.

They have the syntax of bucket policies, without a Principal. They grant nothing: a request needs
the permission of the key's user, and also an Allow from each policy of the key.
"""

from __future__ import annotations

import json
import re
from functools import lru_cache
from typing import Any

from dfs.gateway.s3.auth import authorization, mount_access, policy_conditions
from dfs.gateway.s3.auth.authorization import Policy
from dfs.gateway.s3.auth.keys import ANYBODY
from dfs.gateway.s3.auth.policy_conditions import items
from dfs.gateway.s3.auth.policy_context import Context
from dfs.gateway.s3.errors import S3Error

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
_ELEMENTS = ("Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition")
_ACTION = re.compile(r"\*|[A-Za-z0-9-]+:[A-Za-z0-9*?]+")
_RESOURCE = re.compile(r"\*|arn:aws:s3:::.+|arn:aws:(?!s3:)[a-z0-9-]+:.+", re.DOTALL)


def checked(text: str, most_bytes: int) -> str:
    """Return a new policy without white space. Raises S3Error MalformedPolicy."""
    too_long = _malformed(f"the policy may have {most_bytes} bytes without white space: shorten it")
    if len(text) > TEXT_MAX_BYTES:
        raise too_long
    try:
        policy = json.loads(text)
        compact = json.dumps(policy, separators=(",", ":"), ensure_ascii=False)
        size_bytes = len(compact.encode())
    except json.JSONDecodeError as error:
        raise _malformed(f"the policy is not valid JSON: {json_fault(error)}") from None
    except (ValueError, RecursionError):
        raise _malformed("the policy is not valid JSON") from None
    if size_bytes > most_bytes:
        raise too_long
    if not isinstance(policy, dict) or not policy.get("Statement"):
        raise _malformed("a policy is a JSON object with a Statement")
    if "${" in compact:
        raise _malformed("policy variables such as ${aws:username} are not known: write the value")
    for statement in items(policy["Statement"]):
        _check_statement(statement)
    return compact


def json_fault(error: json.JSONDecodeError) -> str:
    """Say where the text is wrong. Python before 3.13 points behind a trailing comma."""
    comma = error.doc.rfind(",", 0, error.pos + 1)
    after = error.doc[comma + 1 :].lstrip()
    if comma >= 0 and after.startswith(("]", "}")) and len(error.doc) - len(after) >= error.pos:
        error = json.JSONDecodeError(f"remove the comma before {after[0]}", error.doc, comma)
    return f"line {error.lineno}, column {error.colno}: {error.msg}"


def _check_statement(statement: Any) -> None:
    """A misspelled element is refused, since ignoring it would allow more than was meant."""
    if not isinstance(statement, dict) or statement.get("Effect") not in ("Allow", "Deny"):
        raise _malformed("the Effect of a statement is Allow or Deny")
    for name in statement:
        if name not in _ELEMENTS:
            raise _malformed(f"a key's policy has no {name[:40]!r}: use {', '.join(_ELEMENTS)}")
    _check_element(statement, "Action", _ACTION, example="s3:GetObject")
    _check_element(statement, "Resource", _RESOURCE, example="arn:aws:s3:::photos/*")
    condition = statement.get("Condition", {})
    policy_conditions.check(condition)
    values = (one for keys in condition.values() for value in keys.values() for one in items(value))
    if any(isinstance(one, list | dict) for one in values):
        raise _malformed("the values of a Condition are texts, numbers or booleans")


def _check_element(statement: Policy, name: str, form: re.Pattern[str], example: str) -> None:
    given = [statement[one] for one in (name, f"Not{name}") if one in statement]
    if len(given) != 1 or not given[0]:
        raise _malformed(f"a statement needs either {name} or Not{name}, such as {example}")
    for value in items(given[0]):
        if not isinstance(value, str) or not form.fullmatch(value):
            raise _malformed(f"{str(value)[:80]!r} is no {name}: give one such as {example}")


def _malformed(text: str) -> S3Error:
    return S3Error("MalformedPolicy", text)


@lru_cache(maxsize=CACHED_POLICIES)
def parsed(text: str) -> Policy:
    """Return a policy in the form that `allows` takes. Raises like `checked`."""
    statements = items(json.loads(checked(text, STORED_MAX_BYTES))["Statement"])
    return {"Statement": [statement | {"Principal": "*"} for statement in statements]}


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
    A Deny for an object also covers its versions, of which the object is one.
    """
    if not authorization.decide(policy, ANYBODY, action, resource, context):
        return False
    unversioned = action.replace("ObjectVersion", "Object")
    if unversioned != action and denies(policy, unversioned, context, resource):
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
    actions = mount_access.by_policy(policy, bucket).get("*", set())
    return not has_denial and actions >= mount_access.WRITING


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
