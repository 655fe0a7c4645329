"""What S3 would answer. It runs the checks of a real request, and stops before the work."""

import errno
import stat
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from urllib.parse import urlencode

from dfs.client import Client
from dfs.client.shards.isolation import is_away
from dfs.client.tree import require
from dfs.errors import Failure
from dfs.files.user_files import CHANGE
from dfs.gateway.accounts.registry import refusal
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.identity.access.questions import Action, Asker, Opening, Question, Verdict
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.api.reasons import BY_ACL
from dfs.gateway.s3.auth import authorization
from dfs.gateway.s3.auth.key_ring import KeyRing, Signer
from dfs.gateway.s3.auth.keys import ANYBODY, Identity
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.auth.policy.parser import ARN, PLACE
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.store.walk import Walk, text
from dfs.messages.common import ROOT
from dfs.net.http.connection import Request
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may
from dfs.runtime import Env

SCHEME = b"s3://"
ANY_KEY = "-"  # no key has this name
EVERYBODY, USERS = "everybody", "everybody with a key"
_ROOT = Identity(ROOT, ANY_KEY)
_STRANGERS = {EVERYBODY: ANYBODY, USERS: replace(ANYBODY, access_key=ANY_KEY)}
_OPERATIONS = {
    Action.READ: "GetObject",
    Action.LIST: "ListObjectsV2",
    Action.WRITE: "PutObject",
    Action.DELETE: "DeleteObject",
}
_OF_BUCKET_ACLS = {
    "READ": "s3:ListBucket",
    "WRITE": "s3:PutObject",
    "READ_ACP": "s3:GetBucketAcl",
    "WRITE_ACP": "s3:PutBucketAcl",
}
_OF_OBJECT_ACLS = {
    "READ": "s3:GetObject",
    "READ_ACP": "s3:GetObjectAcl",
    "WRITE_ACP": "s3:PutObjectAcl",
}


class S3Access:
    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self._parts = Gateway(env, client).parts
        self.ring = KeyRing(env, client, self._parts.keys)

    # -- one question

    async def path_of(self, named: bytes) -> bytes:
        """Turn s3://BUCKET/KEY into a path. Raises Failure."""
        if not named.startswith(SCHEME):
            return named
        name, _, key = named.removeprefix(SCHEME).partition(b"/")
        try:
            bucket = await self._parts.buckets.find(text(name))
        except S3Error as error:
            raise refusal(f"{error.message}: `dfs s3 bucket list` shows all") from None
        return await AncestryFinder(self._client).path_of(bucket.directory) + b"/" + key

    async def verdicts(self, question: Question) -> list[Verdict]:
        """One for each bucket that has the path."""
        place = question.place
        depths = {step.attributes.inode: depth for depth, step in enumerate(place.ancestry)}
        found = []
        for bucket in await self._parts.buckets.owned_by(_ROOT):
            if bucket.directory in depths:
                key = text(b"/".join(place.names_from(depths[bucket.directory])))
                is_folder = stat.S_ISDIR(place.last.mode) and not place.missing
                key += "/" if key and is_folder else ""
                found.append(await self._verdict(question, bucket, key))
        return found or [Verdict("S3", False, "no bucket has this path")]

    async def _verdict(self, question: Question, bucket: Bucket, key: str) -> Verdict:
        way, reasons = f"S3 {bucket.name}", list[str]()
        try:
            call = self._call(await self._identity(question.asker), bucket, key, question)
            call.reasons = reasons
            await call.open_bucket()
            await _check(call, question, key)
        except S3Error as error:
            return Verdict(way, False, reasons[-1] if reasons else error.message)
        except Failure as failure:
            if failure.errno not in (errno.EACCES, errno.EPERM):
                raise
            return Verdict(way, False, "the permissions of the file or a directory refuse it")
        return Verdict(way, True, reasons[-1])

    async def _identity(self, asker: Asker) -> Identity:
        if asker.credentials is None:
            return ANYBODY
        if asker.key is not None:
            if not asker.key.key.enabled:
                raise S3Error("InvalidAccessKeyId", "the key is disabled")
            return await self.ring.identity_of(Signer("", asker.key))
        if asker.account is not None and not asker.account.enabled:
            raise S3Error("InvalidAccessKeyId", "the account is disabled")
        keys, uid = self._parts.keys, asker.credentials.uid
        name = asker.account.name if asker.account else await keys.name_of(uid)
        user = await keys.users.read(str(uid))
        former_names = user.former_names if user else ()
        return Identity(asker.credentials, ANY_KEY, name, former_names=former_names)

    def _call(
        self, identity: Identity, bucket: Bucket, key: str, question: Question | None = None
    ) -> Call:
        action = question.action if question else Action.READ
        query = (
            urlencode({"prefix": key}, errors="surrogateescape") if action is Action.LIST else ""
        )
        payload = Payload.none(self._env)
        request = Request("GET", f"/?{query}", {}, payload.body)
        if question is not None:
            request.client, request.is_secure = question.address, question.is_secure
        files, named = self._parts.objects.files(identity), "" if action is Action.LIST else key
        return Call(
            self._parts, request, identity, _OPERATIONS[action], bucket.name, named, payload, files
        )

    # -- all that is public

    async def openings(self) -> AsyncIterator[Opening | None]:
        """Yields None after each object, so that the caller can show progress."""
        for bucket in await self._parts.buckets.owned_by(_ROOT):
            if await is_away(self._client, bucket.directory):
                yield Opening("S3", f"s3://{bucket.name}", "unknown", "its shard does not answer")
                continue
            for opening in (*_by_policy(bucket), *await self._by_acl(bucket, None)):
                yield opening
            async for found, version_id in self._objects(bucket):
                is_public = authorization.is_public(found.record.acl or ())
                for opening in await self._by_acl(bucket, found, version_id) if is_public else ():
                    yield opening
                yield None

    async def _objects(self, bucket: Bucket) -> AsyncIterator[tuple[Found, str]]:
        walk, versions = (
            Walk(self._parts.objects.files(_ROOT), lambda _: True),
            self._parts.versions,
        )
        async for found in walk.keys(bucket.directory, b""):
            yield found, ""
        async for key in versions.keys(bucket, b""):
            for version in await versions.of_key(bucket, key):
                yield version.found, version.id

    async def _by_acl(
        self, bucket: Bucket, found: Found | None, version_id: str = ""
    ) -> list[Opening]:
        """What the ACL of the bucket or of an object gives to the widest group that gets any."""
        key = "" if found is None else found.key
        what = f"s3://{bucket.name}/{key}" + (f"?versionId={version_id}" if version_id else "")
        openings, wider = [], list[str]()
        for who, identity in _STRANGERS.items():
            call = self._call(identity, bucket, key)
            call.version, call.reasons = version_id, []
            actions = [one for one in await _granted_by_acl(call, found) if one not in wider]
            if actions:
                openings.append(Opening("S3", what, who, f"its ACL allows {', '.join(actions)}"))
            wider += actions
        return openings


async def _granted_by_acl(call: Call, found: Found | None) -> list[str]:
    granted, reasons = list[str](), call.reasons
    assert reasons is not None
    with suppress(S3Error):
        await call.open_bucket()
        for permission, action in (_OF_BUCKET_ACLS if found is None else _OF_OBJECT_ACLS).items():
            with suppress(S3Error):
                if found is None:
                    call.must(action, permission)
                else:
                    call.must_object(action, permission, found)
                granted += [action] if reasons[-1].startswith(BY_ACL) else []
    return granted


def _by_policy(bucket: Bucket) -> list[Opening]:
    policy = texts.of_bucket(bucket.policy, bucket.name).policy
    block = bucket.settings.get("PublicAccessBlockConfiguration", {})
    if block.get("RestrictPublicBuckets") == "true" and authorization.is_public_policy(policy):
        return []
    openings = []
    has_denials = any(statement["Effect"] == "Deny" for statement in policy["Statement"])
    for statement in policy["Statement"]:
        if statement["Effect"] != "Allow" or "*" not in statement["Principal"]:
            continue
        actions = ", ".join(statement.get("Action", ())) or "all but some actions"
        reason = f"{statement[PLACE]} of its policy allows {actions}"
        reason += ", under a condition" if statement["Condition"] else ""
        reason += ", unless a Deny applies" if has_denials else ""
        for resource in statement.get("Resource", [f"{ARN}{bucket.name}/*"]):
            name = f"{bucket.name}/*" if resource == "*" else resource.removeprefix(ARN)
            openings.append(Opening("S3", f"s3://{name}", EVERYBODY, reason))
    return openings


async def _check(call: Call, question: Question, key: str) -> None:
    """Raise as the request would."""
    files, place = call.files, question.place
    if question.action is Action.LIST:
        call.must("s3:ListBucket", "READ")
        await _must_enter(call, question)
        await files.acting(place.last.inode, READ | EXECUTE)
        return
    if not key and question.action is Action.DELETE:
        call.must("s3:DeleteBucket")
        return
    found = await call.parts.objects.find(files, call.bucket, key)
    if question.action is Action.READ:
        call.must_object("s3:GetObject", "READ", found)
        require(place.last, files.caller, READ, b"")
    elif question.action is Action.WRITE:
        call.key = key or "*"
        call.must("s3:PutObject", "WRITE")
        is_writable = call.bucket.as_mounted and found and may(place.last, files.caller, WRITE)
        if not is_writable:
            await files.acting(place.last.inode if found is None else found.directory, CHANGE)
    else:
        call.must("s3:DeleteObject", "WRITE")
        await files.must_remove(place.ancestry[-2].attributes.inode, place.last)


async def _must_enter(call: Call, question: Question) -> None:
    inodes = [step.attributes.inode for step in question.place.ancestry]
    for inode in inodes[inodes.index(call.bucket.directory) :]:
        await call.files.acting(inode, EXECUTE)
