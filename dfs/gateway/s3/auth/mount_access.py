"""Which users may use a bucket's directory on a mount: those who may list and read all objects.

A user who can enter the directory can read the files in it, and list the directories below it. So
neither permission opens it alone, nor does that to read a single object. S3 alone enforces these.
What counts is what the bucket's policy permits for all keys, without a condition. An action that
the policy denies to anybody opens the directory for nobody. Named users get entries in the
directory's ACL. Everybody else is covered by its mode.
"""

from collections import defaultdict
from collections.abc import Mapping, Set
from dataclasses import dataclass
from typing import Any

from dfs.gateway.s3.auth.authorization import Policy, names_of, principals
from dfs.gateway.s3.auth.policy.actions import TARGETS, Target
from dfs.gateway.s3.auth.policy.operators import items, matches
from dfs.messages.common import Attributes
from dfs.rules.namespace import acls
from dfs.rules.namespace.acls import AclEntry

READ, WRITE = 0o5, 0o7
WRITES = 0o2
READING = frozenset({"s3:GetObject"})
WRITING = READING | {"s3:PutObject", "s3:DeleteObject"}
_NO_ID = 2**32 - 1


@dataclass(frozen=True, slots=True)
class Admitted:
    """The permissions in a directory: those of everybody, and those of some users by uid."""

    others: int
    users: Mapping[int, int]

    def below(self, owner: int) -> Admitted:
        """The permissions for directories below this one.

        Users who get there may read. Users who may write here may write there, too. Each of them
        may have made such a directory, so the bucket's `owner` is named as well.
        """
        writers = {uid: WRITE for uid, may in self.users.items() if may & WRITES}
        if writers:
            writers[owner] = WRITE
        return Admitted(READ | self.others & WRITES, writers)

    def also(self, other: Admitted) -> Admitted:
        """The permissions that both have."""
        users = {
            uid: self.users.get(uid, self.others) & other.users.get(uid, other.others)
            for uid in sorted({*self.users, *other.users})
        }
        return Admitted(self.others & other.others, users)

    def exceeds(self, other: Admitted) -> bool:
        """Whether anybody has a permission here, and lacks it there."""
        pairs = [
            (self.users.get(uid, self.others), other.users.get(uid, other.others))
            for uid in (*self.users, *other.users)
        ]
        return any(here & ~there for here, there in (*pairs, (self.others, other.others)))

    def packed(self) -> bytes:
        """As an ACL for the directory, which includes its mode."""
        named = [AclEntry(acls.USER, may, uid) for uid, may in sorted(self.users.items())]
        mask = self.others
        for entry in named:
            mask |= entry.permissions
        entries = [AclEntry(acls.OWNER, WRITE, _NO_ID), *named]
        entries.append(AclEntry(acls.GROUP_OWNER, self.others, _NO_ID))
        if named:
            entries.append(AclEntry(acls.MASK, mask, _NO_ID))
        return acls.pack((*entries, AclEntry(acls.OTHERS, self.others, _NO_ID)))


def now_into(directory: Attributes) -> Admitted:
    """The permissions that a directory grants now."""
    named = (entry for entry in acls.parse(directory.acl) if entry.tag == acls.USER)
    return Admitted(directory.mode & 0o7, {entry.id: entry.permissions for entry in named})


def permissions(actions: Set[str]) -> int:
    """The permission in a directory for a user who may do these actions with all objects."""
    if actions >= WRITING:
        return WRITE
    return READ if actions >= READING else 0


def by_policy(policy: Policy, bucket: str, actions: Set[str] = WRITING) -> dict[str, set[str]]:
    """Which of the actions a policy permits everywhere, by the name that it gives the user."""
    statements = items(policy.get("Statement"))
    denials = [statement for statement in statements if statement.get("Effect") == "Deny"]
    possible = {a for a in actions if not any(_is_about(denial, a) for denial in denials)}
    found = defaultdict[str, set[str]](set)
    for statement in statements:
        if statement.get("Effect") == "Allow":
            allowed = {one for one in possible if _allows_everywhere(statement, one, bucket)}
            for principal in principals(statement.get("Principal")):
                for name in names_of(principal):
                    found[name] |= allowed
    return found


def _is_about(statement: Mapping[str, Any], action: str) -> bool:
    is_other = "NotAction" in statement
    wanted = items(statement.get("NotAction" if is_other else "Action"))
    return any(matches(str(one), action, fold=True) for one in wanted) != is_other


def _allows_everywhere(statement: Mapping[str, Any], action: str, bucket: str) -> bool:
    """Whether the statement allows the action for the bucket or every key, without a condition."""
    if statement.get("Condition") or "NotResource" in statement or not _is_about(statement, action):
        return False
    arn, named = f"arn:aws:s3:::{bucket}", map(str, items(statement.get("Resource", "*")))
    if TARGETS[action] is Target.BUCKET:
        return any(matches(one, arn) for one in named)
    # A pattern that ends with * and matches this matches all keys.
    return any(one.endswith("*") and matches(one, f"{arn}/") for one in named)
