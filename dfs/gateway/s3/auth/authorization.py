"""Permissions by S3's rules: access control lists, bucket policies, public access blocks.

Pure. These rules can only restrict. They cannot grant what the file system refuses to the user.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from dfs.gateway.s3.auth.keys import Identity, canonical_id, is_long_key_name
from dfs.gateway.s3.auth.policy import operators, texts
from dfs.gateway.s3.auth.policy.operators import items, matches
from dfs.gateway.s3.auth.policy_context import Context, under_all_names
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.record import Grant

EVERYBODY, USERS = "all", "users"
PERMISSIONS = ("READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL")
CANNED = (
    "private",
    "public-read",
    "public-read-write",
    "authenticated-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
)

Policy = Mapping[str, Any]


def canned(name: str, owner: int, bucket_owner: int) -> tuple[Grant, ...]:
    """The grants of a canned access control list. Raises S3Error InvalidArgument."""
    if name not in CANNED:
        raise S3Error("InvalidArgument", f"{name!r} is none of {', '.join(CANNED)}")
    grants = [Grant(f"uid:{owner}", "FULL_CONTROL")]
    if name.startswith("public-read"):
        grants.append(Grant(EVERYBODY, "READ"))
    if name == "public-read-write":
        grants.append(Grant(EVERYBODY, "WRITE"))
    if name == "authenticated-read":
        grants.append(Grant(USERS, "READ"))
    if name.startswith("bucket-owner-") and bucket_owner != owner:
        permission = "READ" if name == "bucket-owner-read" else "FULL_CONTROL"
        grants.append(Grant(f"uid:{bucket_owner}", permission))
    return tuple(grants)


def grants(acl: Iterable[Grant], identity: Identity, permission: str) -> bool:
    """Whether the list grants the permission to the user."""
    return any(
        _is_meant(grant.who, identity) and grant.permission in (permission, "FULL_CONTROL")
        for grant in acl
    )


def _is_meant(who: str, identity: Identity) -> bool:
    if who == EVERYBODY:
        return True
    if identity.is_anonymous:
        return False
    return who in (USERS, f"uid:{identity.uid}")


def is_public(acl: Iterable[Grant]) -> bool:
    """Whether the list grants anything to users who are not named."""
    return any(grant.who in (EVERYBODY, USERS) for grant in acl)


def without_public(acl: Iterable[Grant]) -> tuple[Grant, ...]:
    """The grants to named users."""
    return tuple(grant for grant in acl if grant.who not in (EVERYBODY, USERS))


# -- policies


def check_policy(policy: Any, bucket: str) -> None:
    """Check a new policy. Raises S3Error MalformedPolicy."""
    texts.must_be_understood(policy, bucket)


def decide(
    policy: Policy, identity: Identity, action: str, resource: str, context: Context
) -> bool | None:
    """The decision of a policy: True for allowed, False for denied, None if it does not say.

    `action` is a name like `s3:GetObject`. `resource` is the bucket, or bucket/key.
    A Deny for an object also covers its versions, of which the object is one.
    """
    statement = deciding(policy, identity, action, resource, context)
    return None if statement is None else statement.get("Effect") != "Deny"


def deciding(
    policy: Policy, identity: Identity, action: str, resource: str, context: Context
) -> Policy | None:
    """The statement behind `decide`: the first Deny that applies, or else the first Allow."""
    allowing: Policy | None = None
    denied = dict.fromkeys([action, action.replace("ObjectVersion", "Object")])
    for statement in items(policy.get("Statement")):
        if statement.get("Effect") == "Deny":
            if any(_applies(statement, identity, one, resource, context) for one in denied):
                found: Policy = statement
                return found
        elif allowing is None and _applies(statement, identity, action, resource, context):
            allowing = statement
    return allowing


def is_public_policy(policy: Policy) -> bool:
    """Whether the policy allows anything to everybody, from anywhere."""
    return any(
        statement.get("Effect") == "Allow"
        and "*" in principals(statement.get("Principal"))
        and not operators.are_narrow(statement.get("Condition", {}))
        for statement in items(policy.get("Statement"))
    )


def _applies(
    statement: Policy, identity: Identity, action: str, resource: str, context: Context
) -> bool:
    """The user's former names count wherever a match takes a right away."""
    denies, excepts = statement.get("Effect") == "Deny", "NotPrincipal" in statement
    named = statement.get("NotPrincipal" if excepts else "Principal")
    if (
        _is_principal(named, identity, identity.former_names if denies != excepts else ())
        == excepts
    ):
        return False
    if not _includes(statement, "Action", lambda wanted: matches(wanted, action, fold=True)):
        return False
    arn = f"arn:aws:s3:::{resource}"
    has_resource = "Resource" in statement or "NotResource" in statement
    contexts = under_all_names(context) if denies != ("NotResource" in statement) else [context]

    def is_meant(pattern: str) -> bool:
        return any(operators.is_like(arn, pattern, one) for one in contexts)

    if has_resource and not _includes(statement, "Resource", is_meant):
        return False
    return operators.hold(statement.get("Condition", {}), context, denies=denies)


def _includes(statement: Policy, name: str, is_meant: Callable[[str], bool]) -> bool:
    if f"Not{name}" in statement:
        return not any(map(is_meant, map(str, items(statement[f"Not{name}"]))))
    return any(map(is_meant, map(str, items(statement.get(name)))))


def principals(value: Any) -> list[str]:
    """The principals of a statement, as it writes them."""
    if isinstance(value, dict):
        return [str(one) for named in value.values() for one in items(named)]
    return [str(one) for one in items(value)]


def _is_principal(value: Any, identity: Identity, former_names: Iterable[str]) -> bool:
    """Whether the value names the user.

    It may be `*`, or a canonical id, uid or name, alone or at the end of an ARN.
    """
    for principal in principals(value):
        if principal == "*":
            return True
        if identity.is_anonymous:
            continue
        known = [canonical_id(identity.uid), str(identity.uid), identity.name, *former_names]
        if is_long_key_name(identity.access_key):
            known.append(identity.access_key)
        if any(name in known for name in names_of(principal)):
            return True
    return False


def names_of(principal: str) -> list[str]:
    """The names in a principal by which a user may be known. Only `*` alone is everybody."""
    if principal == "*":
        return [principal]
    account, _, last = principal.removeprefix("arn:aws:iam::").partition(":")
    return [name for name in (account, last.removeprefix("user/")) if name not in ("", "*")]
