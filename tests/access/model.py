"""Who may do what with the objects of three buckets. It imports nothing of the product.

Ann owns all. `one` and `two` were made through S3, and `added` is a directory in her home. Each
name, content and tag is a marker that occurs nowhere else.
"""

from dataclasses import dataclass, field
from random import Random

ANN, BOB, EVE, ANONYMOUS = 1001, 1002, 1003, None
MADE, ADDED = ("one", "two"), "added"
GET, LIST, TAGS, PUT, DELETE = ACTIONS = (
    "s3:GetObject",
    "s3:ListBucket",
    "s3:GetObjectTagging",
    "s3:PutObject",
    "s3:DeleteObject",
)


@dataclass(frozen=True)
class Statement:
    """`user` None is everybody. A `condition` that is not None always holds, or never."""

    allows: bool
    user: int | None
    actions: tuple[str, ...]
    prefix: str = ""
    condition: bool | None = None

    def applies(self, user, action, key):
        is_meant = self.user in (None, user) and action in self.actions
        return (
            is_meant
            and self.condition is not False
            and (action == LIST or key.startswith(self.prefix))
        )

    def document(self, bucket, *, of_key=False):
        resources = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/{self.prefix}*"]
        made = {"Effect": "Allow" if self.allows else "Deny", "Action": self.actions}
        made["Resource"] = resources
        if not of_key:
            made["Principal"] = "*" if self.user is None else {"AWS": str(self.user)}
        if self.condition is not None:
            operator = "DateGreaterThan" if self.condition else "DateLessThan"
            made["Condition"] = {operator: {"aws:CurrentTime": "1971-01-01T00:00:00Z"}}
        return made


def draw_statement(random: Random) -> Statement:
    usual = [(GET,), (GET, LIST), (GET, LIST), (GET, LIST, PUT, DELETE), ACTIONS]
    actions = random.choice([*usual, tuple(random.sample(ACTIONS, 2))])
    is_plain = random.random() < 0.7
    return Statement(
        allows=is_plain or random.random() < 0.5,
        user=random.choice([None, BOB, BOB, EVE]),
        actions=actions,
        prefix="" if is_plain else random.choice(["", "a/"]),
        condition=None if is_plain else random.choice([None, True, False]),
    )


@dataclass
class Object:
    bucket: str
    key: str
    content: str
    tag: str
    public_in: str = ""  # the bucket in which it got the ACL public-read
    is_private: bool = False  # its file has the mode 0600

    @property
    def name(self):
        return self.key.rpartition("/")[2]

    @property
    def path(self):
        return f"{directory_of(self.bucket)}/{self.key}"


def directory_of(bucket):
    return "/ann/added" if bucket == ADDED else f"/s3/{bucket}"


@dataclass
class Model:
    objects: list[Object] = field(default_factory=list)
    gone: list[Object] = field(default_factory=list)  # deleted or replaced
    policies: dict[str, list[Statement]] = field(default_factory=dict)
    is_home_open: bool = False

    def _by_policy(self, statements, user, action, key):
        effects = {one.allows for one in statements if one.applies(user, action, key)}
        return all(effects) if effects else None

    def s3_allows(self, user, action, bucket, found=None, *, key="", limits=None):
        """`limits` are the statements of the key's own policy, for each bucket."""
        key = found.key if found else key
        if limits is not None and not self._by_policy(limits, user, action, key):
            return False
        verdict = self._by_policy(self.policies.get(bucket, ()), user, action, key)
        if verdict is None:
            has_acl = action == GET and found.public_in == bucket
            verdict = user == ANN or has_acl or (bucket == ADDED and user is not ANONYMOUS)
        return verdict and self.files_allow(user, action, bucket, found)

    def files_allow(self, user, action, bucket, found=None):
        if user == ANN:
            return True
        if bucket == ADDED and (not self.is_home_open or action in (PUT, DELETE)):
            return False
        reads = action == GET or (action == TAGS and bucket == ADDED)
        return not (reads and found.is_private)

    def others_may_allow(self, user, action, bucket, found=None, *, key=""):
        """The most that a way other than S3 may give."""
        if user == ANN or bucket == ADDED:
            return self.files_allow(user, action, bucket, found)
        return self.s3_allows(user, action, bucket, found, key=key)

    def others_must_allow(self, user, found):
        """Whether the manual promises that the user reads the file on a mount."""
        if user == ANN or found.bucket == ADDED:
            return self.files_allow(user, GET, found.bucket, found)
        statements = self.policies.get(found.bucket, ())
        plain = [one for one in statements if one.allows and one.condition is None]
        own = [one for one in plain if one.user in (None, user)]
        denied = {action for one in statements if not one.allows for action in one.actions}
        lists = any(LIST in one.actions for one in own)
        gets = any(GET in one.actions and not one.prefix for one in own)
        return lists and gets and denied.isdisjoint((GET, LIST)) and not found.is_private

    def secrets_from(self, user):
        """The contents that no answer to that user may have, outside of S3."""
        closed = (
            one for one in self.objects if not self.others_may_allow(user, GET, one.bucket, one)
        )
        past = (one for one in self.gone if one.bucket in MADE)
        return [] if user == ANN else [one.content for one in (*closed, *past)]
