"""One request in progress: who sends it, what it asks for, and whether that is permitted."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field, replace
from urllib.parse import quote

import msgspec

from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.rates import Pace, RateLimiter
from dfs.gateway.s3.api import reasons
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.auth import authorization, key_policies
from dfs.gateway.s3.auth.authorization import Policy
from dfs.gateway.s3.auth.key_ring import KeyRing
from dfs.gateway.s3.auth.keys import ANYBODY, Identity, Keys, canonical_id
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.auth.policy_context import Asked, Context, object_headers, of_tags
from dfs.gateway.s3.auth.policy_warnings import PolicyWarnings
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import object_grants
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.cipher import Secret
from dfs.gateway.s3.store.data_keys import DataKeys
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.notifications import Notice, Notices
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.record import Found, Grant, Record
from dfs.gateway.s3.store.uploads import Uploads
from dfs.gateway.s3.store.versions import Versions
from dfs.net.http.connection import Request, number_in
from dfs.rules.namespace import permissions
from dfs.runtime import Env

_BLOCK = "PublicAccessBlockConfiguration"
_OF_VERSIONS = frozenset(
    f"s3:{name}"
    for name in (
        "GetObject",
        "GetObjectAcl",
        "GetObjectTagging",
        "GetObjectAttributes",
        "PutObjectAcl",
        "PutObjectTagging",
        "DeleteObject",
        "DeleteObjectTagging",
    )
)

# Headers of a request for a new object -> the action that policies can forbid separately.
_BESIDE = {
    "x-amz-acl": "s3:PutObjectAcl",
    "x-amz-grant-": "s3:PutObjectAcl",
    "x-amz-tagging": "s3:PutObjectTagging",
    "x-amz-object-lock-mode": "s3:PutObjectRetention",
    "x-amz-object-lock-retain-until-date": "s3:PutObjectRetention",
    "x-amz-object-lock-legal-hold": "s3:PutObjectLegalHold",
}
# Many programs send one of these with every upload. They open the object to no third party.
_CLOSED_ACLS = ("private", "bucket-owner-read", "bucket-owner-full-control")


@dataclass(frozen=True, slots=True)
class Parts:
    """The parts of a gateway that answer requests, one of each."""

    env: Env
    keys: Keys
    buckets: Buckets
    objects: Objects
    uploads: Uploads
    versions: Versions
    secrets: Documents[Secret]
    notices: Notices
    warnings: PolicyWarnings
    data_keys: DataKeys = field(init=False)
    key_ring: KeyRing = field(init=False)
    _ancestries: AncestryFinder = field(init=False)
    rate_limiter: RateLimiter = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_ancestries", AncestryFinder(self.objects.client))
        object.__setattr__(self, "key_ring", KeyRing(self.env, self.objects.client, self.keys))
        object.__setattr__(self, "data_keys", DataKeys(self.env, self.objects.client))
        object.__setattr__(self, "rate_limiter", RateLimiter(self.env, self.objects.client))


@dataclass(slots=True)
class Call:
    """One request. `bucket_name` and `key` are "" if it concerns none."""

    parts: Parts
    request: Request
    identity: Identity
    operation: str
    bucket_name: str
    key: str
    payload: Payload
    files: Files
    _bucket: Bucket | None = field(default=None)
    version: str | None = None  # the version of the object, if the URL does not name it
    said: dict[str, str] | None = None  # headers about the object that an earlier request has sent
    # The first check that has passed, which `is_still_allowed` repeats.
    _admission: Callable[[Call], object] | None = field(default=None)
    pace: Pace = field(default_factory=Pace)
    reasons: list[str] | None = None  # if it is a list, each check adds what has decided it
    form: Mapping[str, str] | None = None  # the fields of an upload by POST

    @property
    def bucket(self) -> Bucket:
        """The bucket. Call `open_bucket` first."""
        assert self._bucket is not None
        return self._bucket

    async def open_bucket(self, owner_header: str = "x-amz-expected-bucket-owner") -> None:
        """Find the bucket.

        Raises S3Error NoSuchBucket, or AccessDenied if the header names another owner.
        """
        self.take_bucket(await self.parts.buckets.find(self.bucket_name), owner_header)
        if self.operation != "PostObject":  # whose caller is named only in the form
            await self.must_reach_bucket()

    async def must_reach_bucket(self) -> None:
        """Raise S3Error AccessDenied if the caller would get into a closed directory.

        An added bucket may lie in somebody's private home.
        """
        if self.bucket.as_mounted and self.identity.uid != 0:
            path = await self.parts._ancestries.first(self.bucket.directory)
            caller, enter = self.identity.credentials, permissions.EXECUTE
            if not path or not all(permissions.may(one.attributes, caller, enter) for one in path):
                text = "you may not enter the directory of this bucket"
                raise S3Error("AccessDenied", f"{text}: you need `x` on every directory to it")

    def take_bucket(
        self, bucket: Bucket, owner_header: str = "x-amz-expected-bucket-owner"
    ) -> None:
        """Set the bucket, and check the owner like `open_bucket`."""
        self._bucket = bucket
        self.files.owner = None if bucket.as_mounted else bucket.owner
        expected = self.header(owner_header)
        if expected and expected != canonical_id(bucket.owner):
            raise S3Error("AccessDenied", "the bucket belongs to somebody else than expected")

    async def keep_rates(self) -> None:
        """Hold the request to the rates of its key and account. Raises RateLimitError."""
        if not self.identity.is_anonymous:
            limiter = self.parts.rate_limiter
            limits = await limiter.limits_of(self.identity.uid, self.identity.access_key)
            await limiter.admit(limits, self.pace)

    def notice(self, kind: str, key: str = "") -> AbstractAsyncContextManager[Notice]:
        """A context for a change of an object, which notifies webhooks."""
        return self.parts.notices.of(self.bucket, self.request, kind, key or self.key)

    def query(self, name: str, default: str = "") -> str:
        return self.request.query.get(name, default)

    def number(self, name: str, default: int | None = None) -> int:
        """A number in the query. Raises S3Error InvalidArgument if it is not a number."""
        value = self.request.query.get(name)
        found = default if value is None else number_in(value)
        if found is None:
            raise S3Error(
                "InvalidArgument", f"{name} is {value!r}, and should be a number of 1 to 18 digits"
            )
        return found

    def header(self, name: str, default: str = "") -> str:
        return self.request.headers.get(name, default)

    @property
    def version_id(self) -> str:
        """The requested version; "" for the current one."""
        return self.request.query.get("versionId", "") if self.version is None else self.version

    @property
    def address(self) -> str:
        """The object's URL, with the name that the client uses for the gateway."""
        bucket, scheme = self.bucket_name, "https" if self.request.is_secure else "http"
        in_path = self.request.path in (f"/{bucket}", f"/{bucket}/", f"/{bucket}/{self.key}")
        path = f"{bucket}/{self.key}" if in_path else self.key
        return f"{scheme}://{self.header('host')}/{quote(path, errors='surrogateescape')}"

    # -- permissions

    async def is_still_allowed(self) -> bool:
        """Whether the key, and the bucket's present policy and grants, would admit it again.

        A request may outlast its temporary key, as at Amazon, but not that key's parent.
        """
        if not self.identity.is_anonymous:
            key = await self.parts.key_ring.working(self.identity.access_key)
            then = self.identity.credentials
            if key is None or not {then.gid, *then.groups} <= {key.gid, *key.groups}:
                return False
            if await self.parts.key_ring.is_revoked(self.identity.temporary_key):
                return False
        if self._admission is not None:
            try:
                bucket = await self.parts.buckets.find(self.bucket_name)
                now = replace(self, _bucket=bucket)
                await now.must_reach_bucket()
                if bucket != self._bucket:
                    self._admission(now)
            except S3Error as error:
                return error.code != "AccessDenied"  # the request meets other errors by itself
        return True

    def must(self, action: str, permission: str = "") -> None:
        """Raise S3Error AccessDenied unless the caller may do this with the bucket.

        `permission` is the one that an access control list can grant. Without it only the owner may
        do this, and users to whom a policy allows it.
        """
        if not self.may(action, permission):
            self.must_be_within_limits(self._named(action))
            text = f"{self._named(action)} on {self.bucket_name} is not permitted"
            raise S3Error("AccessDenied", text)
        if self._admission is None:
            self._admission = lambda call: call.must(action, permission)

    def may(self, action: str, permission: str = "", more: Context | None = None) -> bool:
        """Whether the caller may do this with the bucket. `more`: further values for conditions."""
        acl = self.bucket.acl or () if permission else ()
        key = "" if "Bucket" in action else self.key
        return self._may(action, permission, acl, (self.bucket.owner,), key, more)

    def must_be_free_to_say(self) -> None:
        """Raise S3Error AccessDenied if a policy forbids what the headers ask for beside the
        object."""
        for name, value in object_headers(self.request.headers).items():
            for begin, action in _BESIDE.items():
                if name.startswith(begin):
                    self.must_not_be_denied(action)
                    if name != "x-amz-acl" or value not in _CLOSED_ACLS:
                        self.must_be_within_limits(action)

    def must_be_within_limits(self, action: str, more: Context | None = None) -> None:
        """Raise S3Error AccessDenied unless the limits of the caller's key allow this.

        `may`, `must` and `must_object` include this check.
        """
        if not self._is_within_limits(action, self.key, more):
            text = f"the limits of this key do not allow {action} on {self._resource(self.key)!r}"
            raise S3Error("AccessDenied", text)

    def listed_within_limits(self, buckets: list[Bucket]) -> list[Bucket]:
        """Return those that the caller's key may see. Raises S3Error AccessDenied."""
        context = self._context()
        for policy in self.identity.policies:
            if key_policies.denies(policy, "s3:ListAllMyBuckets", context):
                raise S3Error("AccessDenied", "the policy of this key denies s3:ListAllMyBuckets")
            buckets = [one for one in buckets if key_policies.shows(policy, one.name, context)]
        return buckets

    def _is_within_limits(self, action: str, key: str, more: Context | None) -> bool:
        policies = self.identity.policies
        if not policies:
            return True
        context, resource = {**self._context(), **(more or {})}, self._resource(key)
        return all(key_policies.allows(one, action, resource, context) for one in policies)

    def _resource(self, key: str) -> str:
        return f"{self.bucket_name}/{key}" if key else self.bucket_name

    def must_not_be_denied(self, action: str, more: Context | None = None) -> None:
        """Raise S3Error AccessDenied if a policy forbids this for the new object."""
        if self._is_denied(action, self.key, more):
            raise S3Error("AccessDenied", f"{action} of {self.key!r} is not permitted")

    def must_object(
        self, action: str, permission: str, found: Found | None, more: Context | None = None
    ) -> Found:
        """Return the object if the caller may do this with it.

        Raises S3Error, also if `found` is None.
        """
        if found is None:
            if self.may("s3:ListBucket", "READ", {"s3:prefix": (self.key,)}):
                code = "NoSuchVersion" if self.version_id else "NoSuchKey"
                headers = {"x-amz-delete-marker": "false"}
                raise S3Error(code, f"there is no object {self.key!r}", headers)
            self.must_be_within_limits(self._named(action), more)
            raise S3Error("AccessDenied", f"{action} on {self.bucket_name} is not permitted")
        if found.record.tags:
            more = {**of_tags(found.record.tags, "existing"), **(more or {})}
        owners = self.bucket.owner, self.owner_of(found)
        # Access control lists grant no rights for tags.
        acl = () if action.endswith("Tagging") else object_grants.acl_of(found, self.bucket) or ()
        is_allowed = self._may(action, permission, acl, owners, found.key, more)
        if is_allowed and permission == "READ" and not self.is_readable(found):
            is_allowed = self._because(reasons.CLOSED_FILE, allows=False)
        if not is_allowed:
            self.must_be_within_limits(self._named(action), more)
            raise S3Error("AccessDenied", f"{action} of {found.key!r} is not permitted")
        if self._admission is None:
            self._admission = lambda call: call.must_object(action, permission, found, more)
        return found

    def is_readable(self, found: Found) -> bool:
        """False if file permissions decide here, and keep the caller from reading the file."""
        caller = self.identity.credentials
        return not self.bucket.as_mounted or permissions.may(
            found.attributes, caller, permissions.READ
        )

    def as_seen(self, found: Found) -> Found:
        """Who may not read a file gets no hash of it, which would confirm a guess."""
        if self.is_readable(found):
            return found
        return replace(found, record=msgspec.structs.replace(found.record, etag="", sums={}))

    def owner_of(self, found: Found) -> int:
        """The owner of the object, by S3's rules."""
        if not self.bucket.as_mounted and object_grants.is_foreign(found, self.bucket):
            return self.bucket.owner
        return self.owner_among(found.attributes.uid, found.record)

    def owner_among(self, writer: int, record: Record) -> int:
        """The owner of an object that `writer` writes: the writer, or the bucket's owner."""
        bucket = self.bucket
        is_theirs = bucket.ownership == "BucketOwnerEnforced"
        if bucket.ownership == "BucketOwnerPreferred":
            is_theirs = Grant(f"uid:{bucket.owner}", "FULL_CONTROL") in (record.acl or ())
        return bucket.owner if is_theirs else writer

    def _may(
        self,
        action: str,
        permission: str,
        acl: tuple[Grant, ...],
        owners: tuple[int, ...],
        key: str,
        more: Context | None = None,
    ) -> bool:
        identity, bucket = self.identity, self.bucket
        is_somebody = not identity.is_anonymous
        action = self._named(action)
        if not self._is_within_limits(action, key, more):
            return self._because(self._why_not_within_limits(action, key, more), allows=False)
        if statement := self._statement(action, key, more):
            reason = reasons.by_statement(statement, action, "the bucket's")
            return self._because(reason, allows=statement["Effect"] == "Allow")
        if is_somebody and identity.uid == 0:
            return self._because(reasons.BY_ROOT, allows=True)
        if is_somebody and identity.uid in owners:
            return self._because(reasons.BY_OWNERSHIP, allows=True)
        if bucket.ownership == "BucketOwnerEnforced":
            acl = ()
        if bucket.settings.get(_BLOCK, {}).get("IgnorePublicAcls") == "true":
            acl = authorization.without_public(acl)
        if permission and authorization.grants(acl, identity, permission):
            return self._because(reasons.BY_ACL, allows=True)
        if bucket.as_mounted and is_somebody and permission in ("READ", "WRITE"):
            return self._because(reasons.BY_FILE, allows=True)
        return self._because(reasons.NOTHING, allows=False)

    def _because(self, reason: str, *, allows: bool) -> bool:
        if self.reasons is not None:
            self.reasons.append(reason)
        return allows

    def _why_not_within_limits(self, action: str, key: str, more: Context | None) -> str:
        asked = ANYBODY, action, self._resource(key), {**self._context(), **(more or {})}
        statements = (authorization.deciding(one, *asked) for one in self.identity.policies)
        denial = next((one for one in statements if one and one["Effect"] == "Deny"), None)
        return reasons.by_limits(denial, action)

    def _is_denied(self, action: str, key: str, more: Context | None) -> bool:
        statement = self._statement(action, key, more)
        return statement is not None and statement["Effect"] == "Deny"

    def _statement(self, action: str, key: str, more: Context | None) -> Policy | None:
        """The statement of the bucket's policy that decides; None if the policy does not say."""
        bucket = self.bucket
        if bucket.policy is None:
            return None
        policy = texts.of_bucket(bucket.policy, bucket.name).policy
        self.parts.warnings.policy_judges(self.request, policy, bucket.name)
        resource = self._resource(key)
        context = {**self._context(), **(more or {})}
        statement = authorization.deciding(policy, self.identity, action, resource, context)
        allows = statement is not None and statement["Effect"] == "Allow"
        restricted = bucket.settings.get(_BLOCK, {}).get("RestrictPublicBuckets") == "true"
        if allows and restricted and authorization.is_public_policy(policy):
            return None
        return statement

    def _named(self, action: str) -> str:
        """The action's name. If the request names a version, some actions have another name."""
        is_other = self.version_id and action in _OF_VERSIONS
        return action.replace("Object", "ObjectVersion", 1) if is_other else action

    def _context(self) -> Context:
        """The values that conditions of policies can test."""
        said = object_headers(self.request.headers) if self.said is None else self.said
        now_ns = self.parts.env.clock.wall_ns()
        return Asked(
            self.request, self.identity, self.operation, self.version_id, now_ns, said, self.form
        ).context()
