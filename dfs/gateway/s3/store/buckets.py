"""Buckets: directories with a name in S3, and their settings.

New buckets are made below `/s3`. Any other directory can be made a bucket, too. The user who makes
a bucket owns it and its directory. On a mount the directory is open only to users who may read
everything in the bucket (`mount_access`). It is closed before a change that takes permissions away,
and opened after one that grants them. Its past stays closed
(`dfs.rules.namespace.private_history`).

If the directory of a bucket is removed on a mount, the bucket is gone. If the bucket kept versions,
its owner gets these back by creating it again. Otherwise its name is free. If a directory of that
name is restored below `/s3` from a backup, it belongs to the bucket again. Old versions stay in
their shard, so a bucket that has them takes only a directory there.

If `/s3` is a spread directory, each new bucket is a volume.
"""

import errno
import logging
import re
import stat
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from dfs.admin import spreading
from dfs.admin.volumes import Terms
from dfs.client import Client
from dfs.client.shards.crossings import must_be_usable
from dfs.client.shards.isolation import unless_away
from dfs.client.tree import Place
from dfs.errors import Code, Failure, ignoring
from dfs.files.user_files import attribute_of
from dfs.gateway.common import tag_readers
from dfs.gateway.common.cache_limit import CacheLimits
from dfs.gateway.s3.api.payload import DECODED
from dfs.gateway.s3.auth.authorization import is_public_policy
from dfs.gateway.s3.auth.keys import Identity, Keys
from dfs.gateway.s3.auth.mount_access import (
    READ,
    WRITES,
    WRITING,
    Admitted,
    by_policy,
    now_into,
    permissions,
)
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import access_settings, directories, encrypting, versioned
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.access_settings import STRICT
from dfs.gateway.s3.store.charges import Charges
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.record import Grant
from dfs.gateway.s3.store.sections import Section, Sections
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import RemoveXattr, SetXattr
from dfs.rules.namespace import acls, private_history
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

REPAIR_S = 3600.0
DAY_NS = 24 * 3600 * 10**9
TOP = b"s3"
CLOSED = 0o700
# In `settings`: the seconds for which caches may keep the public objects.
CACHE_SETTING = "PublicCacheSeconds"
_NOT_UNDERSTOOD = (
    "the policy of bucket %s is not understood, so it may allow less or deny more than was meant."
    " Correct it and put it again: %s"
)
_LIST, _PURGE, _GET_TAGS = "s3:ListBucket", "s3:DeleteObjectVersion", "s3:GetObjectTagging"
_CLOSED = Admitted(0, {})
_NAME = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_ODD_DOTS = re.compile(r"\.[.-]|-\.")
_ADDRESS = re.compile(r"\d+\.\d+\.\d+\.\d+")


class Bucket(msgspec.Struct, omit_defaults=True):
    """One bucket. `settings` has its configurations, by their names in S3."""

    name: str
    directory: int  # the inode number of its directory
    owner: int  # a uid
    created_ns: int
    as_mounted: bool = False  # made from an existing directory, whose permissions decide
    acl: tuple[Grant, ...] | None = None
    versioning: str = ""  # "", Enabled or Suspended
    locks: bool = False  # objects may be locked
    ownership: str = ""  # "", BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter
    policy: dict[str, Any] | None = None
    settings: dict[str, Any] = {}
    born_ns: int = 0  # birth time of the directory; another cluster may use the same inode number

    @property
    def keeps_versions(self) -> bool:
        """Whether there may be old versions."""
        return bool(self.versioning)

    @property
    def section(self) -> Section:
        return Section(self.name, self.directory)


def _has_writers(below: Admitted) -> bool:
    return bool(below.users or below.others & WRITES)


class Buckets:
    """All buckets of a cluster."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self._files = Files(env, client, ROOT, umask=0, lasts=True)
        self._keys = Keys(env, client)
        self.documents = Documents(env, client, Bucket, "buckets", "settings", decoded=DECODED)
        self.sections = Sections(env, client)
        self.charges = Charges(self._files, self.sections)
        # Gateways of earlier versions may still run beside this one, and leave buckets open.
        self.job = Periodic(
            env,
            "bucket-permissions",
            self.repair,
            lambda: REPAIR_S,
            starts_at_once=True,
            expected=(Failure, S3Error),
        )

    async def find(self, name: str) -> Bucket:
        """The bucket. Raises S3Error NoSuchBucket."""
        bucket = await self._known(name)
        if bucket is None:
            raise S3Error("NoSuchBucket", f"there is no bucket {name!r}")
        return bucket

    async def _known(self, name: str) -> Bucket | None:
        """The bucket, if its directory exists."""
        bucket = await self.documents.read(name)
        if bucket is None:
            return None
        if await self._has_directory(bucket):
            await must_be_usable(self._client, bucket.directory)
            return bucket
        restored = None if bucket.as_mounted else await self._directory_of(name)
        if (
            restored is None
            or restored.uid != bucket.owner
            or not await self._may_move(bucket, restored.inode)
        ):
            return None
        return await self._move(bucket, restored.inode)

    async def _has_directory(self, bucket: Bucket) -> bool:
        found = None
        with ignoring(errno.ENOENT):
            found = await self._client.attributes(bucket.directory)
        if found is None or not stat.S_ISDIR(found.mode) or not found.nlink:
            return False
        if bucket.born_ns:
            return found.btime_ns == bucket.born_ns
        # Earlier versions of dfs have not stored the birth time.
        return found.btime_ns < bucket.created_ns + DAY_NS

    async def _directory_of(self, name: str) -> Attributes | None:
        """The directory below `/s3` that has this name."""
        top = await self._files.child(self._client.root_inode, TOP)
        found = None if top is None else await self._files.child(top.inode, name.encode())
        return found if found is not None and stat.S_ISDIR(found.mode) else None

    async def _may_move(self, bucket: Bucket, directory: int) -> bool:
        """A move that shard 0 has forgotten has taken the old versions along."""
        if not bucket.keeps_versions or shard_of(directory) == bucket.section.shard:
            return True
        return await self.sections.is_prepared(Section(bucket.name, directory))

    async def _move(self, bucket: Bucket, directory: int) -> Bucket:
        """Have the bucket use another directory from now on."""
        gone = bucket.directory, bucket.born_ns
        born_ns = (await self._client.attributes(directory)).btime_ns
        if shard_of(directory) == bucket.section.shard:
            await self.sections.pass_on(bucket.section, Section(bucket.name, directory))

        def change(known: Bucket) -> None:
            if (known.directory, known.born_ns) == gone:
                known.directory, known.born_ns = directory, born_ns

        return await self.change(bucket.name, change)

    async def owned_by(self, identity: Identity) -> list[Bucket]:
        """The buckets of a user, by name; all for root. Those that are away count, too."""
        found = []
        for name in await self.documents.names():
            bucket = await self.documents.read(name)
            if bucket is None or identity.uid not in (0, bucket.owner):
                continue
            known = partial(self._known, name)
            if bucket := await unless_away(self._client, bucket.directory, known, instead=bucket):
                self.documents.claim(name)
                found.append(bucket)
        return found

    async def create(
        self, name: str, identity: Identity, acl: tuple[Grant, ...], *, locks: bool = False
    ) -> Bucket:
        """Create a bucket with a new directory. Raises S3Error if there is one already."""
        check_name(name)
        bucket = await self._known(name)
        if bucket is not None:
            if bucket.owner == identity.uid and (bucket.acl, bucket.locks) == (acl, locks):
                return bucket  # like in Amazon's first region
            if bucket.owner == identity.uid:
                # Programs take BucketAlreadyOwnedByYou for success, so they must have their wish.
                is_other = (not bucket.as_mounted and bucket.acl != acl) or locks > bucket.locks
                code = "BucketAlreadyExists" if is_other else "BucketAlreadyOwnedByYou"
                raise S3Error(code, f"{name!r} is yours already, and different")
            raise S3Error("BucketAlreadyExists", f"somebody else has a bucket {name!r}")
        gone = await self.documents.read(name)
        if gone is not None and gone.keeps_versions:
            if identity.uid not in (0, gone.owner):
                raise S3Error("BucketAlreadyExists", f"somebody else has old versions in {name!r}")
            owner = msgspec.structs.replace(identity.credentials, uid=gone.owner)
            directory = await self._make_directory(name, owner, gone.section.shard)
            if not await self._may_move(gone, directory):
                raise _is_taken(name)
            return await self._move(gone, directory)
        directory = await self._make_directory(name, identity.credentials)
        bucket = Bucket(name, directory, identity.uid, self._env.clock.wall_ns(), acl=acl)
        if locks:
            bucket.locks, bucket.versioning = True, "Enabled"
        return await self._add(bucket)

    async def _make_directory(self, name: str, owner: Credentials, shard: int | None = None) -> int:
        """Create a directory that belongs to the user from the first moment.

        An empty one of the same user is used if it exists: an interrupted creation may have left
        it.
        """
        files = self._files.anew()
        top = (await files.have_directory(self._client.root_inode, TOP, 0o755)).inode
        with ignoring(errno.EEXIST):
            if placed := await spreading.place_in(self._client, top, shard):
                terms = Terms(owner=(owner.uid, owner.gid))
                path = _path_of(name)
                return await spreading.create(self._client, path, placed, mode=CLOSED, terms=terms)
            return await _make_closed(files, top, name.encode(), owner)
        found = await files.child(top, name.encode())
        if found is not None and stat.S_ISDIR(found.mode) and found.uid == owner.uid:
            page, _ = await self._client.entries_after(found.inode, b"", 1, b"")
            if not page:
                return found.inode
        raise _is_taken(name)

    async def adopt(self, name: str, directory: int, owner: int) -> Bucket:
        """Make a bucket from an existing directory."""
        check_name(name)
        now_ns = self._env.clock.wall_ns()
        return await self._add(Bucket(name, directory, owner, now_ns, as_mounted=True))

    async def _add(self, bucket: Bucket) -> Bucket:
        known = await self.documents.read(bucket.name)
        if known is not None and not known.keeps_versions and not await self._has_directory(known):
            await self._purge(known)
        bucket.born_ns = (await self._client.attributes(bucket.directory)).btime_ns
        if bucket.as_mounted:  # its files may have the ACLs of an earlier release
            bucket.settings = {STRICT: True}
        else:
            bucket.settings = access_settings.of_new_bucket(bucket.created_ns)
        if not await self.documents.add(bucket.name, bucket):
            raise S3Error("BucketAlreadyExists", f"there is a bucket {bucket.name!r}")
        await self._open(bucket)
        return bucket

    async def change(self, name: str, change: Callable[[Bucket], None]) -> Bucket:
        """Change the bucket's settings. Raises S3Error NoSuchBucket."""

        def changed(bucket: Bucket) -> Bucket:
            copy = msgspec.structs.replace(bucket, settings=dict(bucket.settings))
            change(copy)
            return copy

        before = await self.documents.read(name)
        if before is not None:
            await self._let_in(changed(before), only_less=True)
        bucket = await self.documents.change(name, changed)
        if bucket is None:
            raise S3Error("NoSuchBucket", f"there is no bucket {name!r}")
        await self._open(bucket)
        return bucket

    async def repair(self) -> None:
        """Correct the permissions of all buckets' directories, and store missing birth times.

        Earlier versions let too many users in, and did not store the birth time.
        """
        async for name, bucket in self.documents.each():
            await unless_away(self._client, bucket.directory, partial(self._repair, name), None)

    async def _repair(self, name: str) -> None:
        bucket = await self._known(name)
        if bucket is not None and (faults := texts.of_bucket(bucket.policy, name).faults):
            log.warning(_NOT_UNDERSTOOD, name, faults[0])
        if bucket is not None and bucket.born_ns:
            await self._open(bucket)
        elif bucket is not None:
            await self._move(bucket, bucket.directory)
        if bucket is not None and bucket.keeps_versions:
            await versioned.mark_all(self._files, bucket.directory)

    async def _open(self, bucket: Bucket) -> None:
        """Give the directory the permissions that follow from the bucket.

        Repeats this if the bucket changes meanwhile.
        """
        known: Bucket | None = bucket
        while known is not None:
            bucket = known
            await self._let_in(bucket)
            encrypts = encrypting.CONFIGURATION in bucket.settings
            await encrypting.mark(self._files, bucket.directory, bucket.name, encrypts=encrypts)
            known = await self.documents.read(bucket.name)
            if known == bucket:
                return

    async def _let_in(self, bucket: Bucket, *, only_less: bool = False) -> None:
        if bucket.as_mounted:
            return
        before = now_into(await self._client.attributes(bucket.directory))
        after = await self.admitted(bucket)
        is_unmarked = False
        if only_less:
            after = before.also(after)
        else:
            mark = await attribute_of(self._client, bucket.directory, private_history.NAME, ROOT)
            is_unmarked = not mark and after != _CLOSED  # an earlier release has opened it
            if is_unmarked or after.exceeds(before):
                now = private_history.encode(self._client.now_ns())
                await self._set_marks(bucket, private_history.OPENED, now)
            await self._mark(bucket, is_open=after != _CLOSED)
        if before != after or is_unmarked:
            await self._set_list(bucket.directory, acls.ACCESS, after.packed())
            below = after.below(bucket.owner)
            if before.below(bucket.owner) != below or (is_unmarked and _has_writers(below)):
                await self._open_below(bucket.directory, below)
            await self._client.commit()

    async def _set_marks(self, bucket: Bucket, name: bytes, value: bytes) -> None:
        """Mark the bucket's directory and its volumes, since each shard sees only its own."""
        await self._set_mark(bucket.directory, name, value)
        for volume in await self.sections.volumes_in(bucket.section):
            await self._set_mark(volume.top, name, value)

    async def _mark(self, bucket: Bucket, *, is_open: bool) -> None:
        """Keep from those who may enter the directory what the policy does not give them."""
        always = private_history.encode(private_history.ALWAYS)
        if is_open:
            await self._set_marks(bucket, private_history.NAME, always)
        else:  # closing a bucket does not wait for the shards of its volumes
            await self._set_mark(bucket.directory, private_history.NAME, always)
        readers = b""
        if bucket.policy is not None:
            everybody, users = await self._permitted(bucket)
            uids = [uid for uid, actions in users.items() if _GET_TAGS in actions]
            readers = b"" if _GET_TAGS in everybody else tag_readers.encode(uids)
        await self._set_mark(bucket.directory, tag_readers.NAME, readers)

    async def _set_mark(self, directory: int, name: bytes, value: bytes) -> None:
        """b"" removes it. An immutable or moving directory gets it in a later repair."""
        if (await attribute_of(self._client, directory, name, ROOT) or b"") != value:
            change = SetXattr(directory, name, value, 0, ROOT)
            with ignoring(errno.EPERM, errno.EROFS, errno.ENODATA):
                await self._client.perform(change if value else RemoveXattr(directory, name, ROOT))
                await self._client.commit()

    async def admitted(self, bucket: Bucket) -> Admitted:
        """The permissions for the directory of a bucket that was made through S3."""

        def granted(actions: set[str]) -> int:
            if _LIST not in actions:
                return 0
            would_purge = bucket.keeps_versions  # a mount keeps no version
            return permissions(actions) & (READ if would_purge and _PURGE not in actions else ~0)

        everybody, users = await self._permitted(bucket)
        others = granted(everybody)
        named = {uid: granted(actions) for uid, actions in users.items()}
        return Admitted(others, {uid: may for uid, may in named.items() if may != others})

    async def _permitted(self, bucket: Bucket) -> tuple[set[str], dict[int, set[str]]]:
        """The actions that the policy permits everywhere: to everybody, and to other users."""
        policy = texts.of_bucket(bucket.policy, bucket.name).policy
        block = bucket.settings.get("PublicAccessBlockConfiguration", {})
        if block.get("RestrictPublicBuckets") == "true" and is_public_policy(policy):
            policy = {}  # like for requests
        permitted = by_policy(policy, bucket.name, WRITING | {_LIST, _PURGE, _GET_TAGS})
        everybody, users = permitted.pop("*", set()), dict[int, set[str]]()
        for name, actions in permitted.items():
            for uid in await self._keys.uids_of(name):
                users[uid] = users.get(uid, everybody) | actions
        users.pop(bucket.owner, None)
        return everybody, users

    async def _open_below(self, directory: int, admitted: Admitted) -> None:
        """Give directories that were made for objects the permissions that new ones would get."""
        packed = admitted.packed()
        default = packed if admitted.users else b""
        until_now = private_history.encode(self._client.now_ns())
        await self._set_list(directory, acls.DEFAULT, default)
        walk = await self._files.walk(directory)
        async for entry in walk:
            if stat.S_ISDIR(entry.attributes.mode) and records.decode(entry.xattr).implicit:
                if _has_writers(admitted):  # they could move it out of the bucket, with its trash
                    await self._set_list(entry.attributes.inode, private_history.NAME, until_now)
                await self._set_list(entry.attributes.inode, acls.ACCESS, packed)
                await self._set_list(entry.attributes.inode, acls.DEFAULT, default)
            else:
                walk.prune()

    async def _set_list(self, directory: int, name: bytes, packed: bytes) -> None:
        await self._client.perform(SetXattr(directory, name, packed, 0, ROOT))

    async def delete(self, bucket: Bucket) -> None:
        """Delete a bucket. Raises S3Error BucketNotEmpty.

        A directory that existed before the bucket stays.
        """
        volumes = await self.sections.volumes_in(bucket.section)
        if not bucket.as_mounted:
            await self._remove_directory(bucket)
        for section in volumes:
            await self.sections.remove(section)
        await self.release(bucket)
        await self._purge(bucket)

    async def release(self, bucket: Bucket) -> None:
        """Make the directory an ordinary one, if it stays. Its past remains closed."""
        if not await self._has_directory(bucket):
            return
        await self.charges.clear(bucket.section)
        await encrypting.mark(self._files, bucket.directory, bucket.name, encrypts=False)
        cache_s = bucket.settings.get(CACHE_SETTING, 0)
        await CacheLimits(self._env, self._client).note_shortened(bucket.directory, old_s=cache_s)
        if not bucket.as_mounted:
            until_now = private_history.encode(self._client.now_ns())
            await self._set_marks(bucket, private_history.NAME, until_now)
            await self._set_mark(bucket.directory, tag_readers.NAME, b"")

    async def _purge(self, bucket: Bucket) -> None:
        made = bucket.directory, bucket.created_ns
        await self.sections.remove(bucket.section)
        await self.documents.remove_meant(
            bucket.name, lambda found: (found.directory, found.created_ns) == made
        )

    async def _remove_directory(self, bucket: Bucket) -> None:
        top = await self._files.have_directory(self._client.root_inode, TOP, 0o755)
        found = await self._files.child(top.inode, bucket.name.encode())
        if found is None or found.inode != bucket.directory:
            return  # the directory was moved, and stays where it is
        files = self._files.anew()
        first = await directories.first_file(files, found.inode)
        if first is not None:
            shown = first.decode("utf-8", "replace")
            raise S3Error("BucketNotEmpty", f"there is still {shown!r} in {bucket.name!r}")
        await directories.clear(files, found.inode)
        if await spreading.is_volume(self._client, found.inode):
            await self._remove_volume(Place(top.inode, bucket.name.encode(), _path_of(bucket.name)))
        elif not await self._files.remove_directory(top.inode, bucket.name.encode()):
            raise S3Error("BucketNotEmpty", f"something was put into {bucket.name!r} just now")

    async def _remove_volume(self, place: Place) -> None:
        try:
            await spreading.remove(self._client, place)
        except Failure as failure:
            if failure.errno == errno.ENOTEMPTY:
                raise S3Error("BucketNotEmpty", "something was put into it just now") from None
            if failure.errno == errno.EBUSY and failure.code is Code.CONFIG:
                text = "the bucket is a volume with credentials: ask the operator to revoke them"
                raise S3Error("InvalidBucketState", text) from None
            raise


async def _make_closed(files: Files, top: int, name: bytes, owner: Credentials) -> int:
    hidden = files.hidden_name()
    made = await files.make_directory(top, hidden, CLOSED)
    await files.give(made.inode, owner.uid, owner.gid)
    try:
        await files.give_name(top, hidden, top, name, exclusive=True)
    except Failure:
        await files.remove_directory(top, hidden)
        raise
    return made.inode


def _path_of(name: str) -> bytes:
    return b"/%b/%b" % (TOP, name.encode())


def _is_taken(name: str) -> S3Error:
    return S3Error("BucketAlreadyExists", f"there is something named {name!r} already")


def check_name(name: str) -> None:
    """Check a name by Amazon's rules. Raises S3Error InvalidBucketName."""
    if not _NAME.fullmatch(name) or _ODD_DOTS.search(name) or _ADDRESS.fullmatch(name):
        text = "a bucket's name has 3 to 63 characters: a-z, 0-9, - and ., no address"
        raise S3Error("InvalidBucketName", text)
