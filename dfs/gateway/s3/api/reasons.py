"""The sentences with which `Call` says what has decided about a request. Pure."""

from dfs.gateway.s3.auth.authorization import Policy
from dfs.gateway.s3.auth.policy.parser import PLACE

BY_ACL = "an ACL grants it"
BY_FILE = "file permissions decide in an added bucket"
BY_OWNERSHIP = "the user owns the bucket or the object"
BY_ROOT = "root may do all that no policy denies"
CLOSED_FILE = "the file's permissions do not let the user read it"
NOTHING = "no statement of a policy and no ACL allows it"


def by_statement(statement: Policy, action: str, whose: str) -> str:
    verb = "denies" if statement["Effect"] == "Deny" else "allows"
    return f"{statement.get(PLACE, 'a statement')} of {whose} policy {verb} {action}"


def by_limits(denial: Policy | None, action: str) -> str:
    if denial is not None:
        return by_statement(denial, action, "the key's")
    return f"the limits of the key do not allow {action}"
