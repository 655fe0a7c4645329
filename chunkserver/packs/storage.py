"""The keys of storage classes, and the outside buckets, that this server has.

Both are files in directories of this machine, and are read again every few seconds. Masters learn
only names, digests, and whether a bucket works.

    keys_dir/NAME.key         64 hexadecimal digits, or a wrapped key (`dfs.net.kms.wrapped`)
    buckets_dir/NAME.toml     `bucket.BucketSettings`

In a bucket everything of one cluster has a common prefix:

    CLUSTER-BORN/cluster      a marker; without it the bucket was emptied or replaced
    CLUSTER-BORN/BODY         a body, named by its number in 16 hexadecimal digits
    CLUSTER-BORN/BODY.label   its label (`dfs.rules.chunk.bodies`)
"""

import errno
import logging
import math
import posixpath
from collections.abc import Callable
from functools import partial

from chunkserver.packs.bucket import Bucket, BucketSettings, parse_settings
from dfs.config import Chunkserver
from dfs.errors import KEY_MISSING, Code, Failure
from dfs.messages.classes import BucketState, Storage
from dfs.net.kms.cache import KeyCache
from dfs.net.kms.settings import path_in
from dfs.net.kms.wrapped import WrappedKey, parse_key_file
from dfs.rules.chunk.segments import key_digest
from dfs.runtime import Env

log = logging.getLogger(__name__)

GET_S = 10.0  # for one read from a bucket, with its retries
OUTAGE_S = 45.0  # from then on reads fail at once, until a probe reaches the bucket
LABEL = ".label"
FAILED_S, FAILED_MAX = 30.0, 64  # for how long packs with a failed read are reported, and how many
_MARKER = b"This prefix has packs of a dfs cluster. Do not change or delete anything in it.\n"


class PackStorage:
    """What this server has. `born_ns` identifies the cluster; 0 until a leader has said it."""

    def __init__(self, env: Env, config: Chunkserver) -> None:
        self._env, self._config = env, config
        beside = partial(posixpath.join, posixpath.dirname(config.key_file))
        self._keys_dir = config.keys_dir or beside("keys")
        self._buckets_dir = config.buckets_dir or beside("buckets")
        self._keys: dict[bytes, bytes] = {}  # by digest
        self._names: dict[str, bytes] = {}  # their digests
        self.wrapped_keys = KeyCache(env, path_in(config))
        self._buckets: dict[str, tuple[BucketSettings, Bucket]] = {}
        self._problems: dict[str, str] = {}  # of every bucket with a file; "" if it works
        self._away_since: dict[str, float] = {}  # by bucket; monotonic
        self._failed: dict[int, float] = {}  # by pack: until when it is reported
        self.born_ns = 0
        self.on_key_removed: Callable[[], None] = lambda: None
        self.wrapped_keys.on_dropped = lambda: self.on_key_removed()

    def report(self) -> Storage:
        buckets = tuple(BucketState(*one) for one in sorted(self._problems.items()))
        now = self._env.clock.monotonic()
        self._failed = {pack: until for pack, until in self._failed.items() if until > now}
        keys = tuple(sorted((self._names | self.wrapped_keys.held()).items()))
        wrapped = tuple(self.wrapped_keys.states())
        return Storage(self._config.tier, keys, buckets, tuple(self._failed), wrapped)

    def note_failed_read(self, pack: int) -> None:
        """Have the leader check a pack (`master.packs.read_checks`)."""
        if pack in self._failed or len(self._failed) < FAILED_MAX:
            self._failed[pack] = self._env.clock.monotonic() + FAILED_S

    def key(self, digest: bytes) -> bytes:
        """Return the key with that digest; b"" for none. Raises Failure DISK if it is missing."""
        if not any(digest):
            return b""
        if key := self._keys.get(digest) or self.wrapped_keys.find(digest):
            return key
        text = f"{self._env.name} lacks the key {digest.hex()[:8]}: put its file back"
        raise Failure(
            Code.DISK, f"{text} into {self._keys_dir}", errno=errno.EIO, detail=KEY_MISSING
        )

    def bucket(self, name: str) -> Bucket:
        """Raises Failure DISK if this server has no valid settings for it."""
        if name not in self._buckets:
            why = self._problems.get(name) or f"{self._buckets_dir}/{name}.toml is missing"
            raise Failure(Code.DISK, f"{self._env.name} cannot use bucket {name}: {why}")
        return self._buckets[name][1]

    async def get(self, bucket: str, name: str, offset: int, length_bytes: int) -> bytes:
        """Read from a bucket within `GET_S`, and note whether it can be reached. Raises Failure."""
        clock = self._env.clock
        began, failure = clock.monotonic(), Failure(Code.UNAVAILABLE, f"bucket {bucket} is silent")
        with clock.move_on_after(GET_S):
            try:
                data = await self.bucket(bucket).get(name, offset, length_bytes)
                self._away_since.pop(bucket, None)
                return data
            except Failure as error:
                failure = error
        if failure.retryable:
            self._away_since.setdefault(bucket, began)
        else:
            self._away_since.pop(bucket, None)
        raise failure

    def must_not_be_lost(self, bucket: str) -> None:
        """Raise Failure DISK if the bucket has been out of reach for so long that nobody waits."""
        if self._env.clock.monotonic() > self._away_since.get(bucket, math.inf) + OUTAGE_S:
            raise Failure(Code.DISK, self._problems.get(bucket) or f"bucket {bucket} is silent")

    def prefix(self) -> str:
        if not self.born_ns:
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} has not reached a leader yet")
        return f"{self._config.cluster}-{self.born_ns:x}/"

    def object_name(self, body: int) -> str:
        return f"{self.prefix()}{body:016x}"

    async def run(self) -> None:
        """Follow the files, and watch the buckets, until cancelled."""
        try:
            while True:
                await self._env.clock.sleep(self._config.limits.storage_probe_s)
                await self.load()
                for name in list(self._buckets) if self.born_ns else ():
                    await self.probe(name)
        finally:
            for _, bucket in self._buckets.values():
                bucket.close()

    async def load(self) -> None:
        """Read both directories, and unwrap new keys."""
        try:
            keys, buckets = await self._env.run_blocking(self._read_files, "storage")
        except OSError as error:
            log.warning("%s: keys and buckets are not read: %s", self._env.name, error)
            return
        self._take_buckets(buckets)
        await self._take_keys(keys)

    def _read_files(self) -> tuple[dict[str, bytes], dict[str, bytes]]:
        return self._files(self._keys_dir, ".key"), self._files(self._buckets_dir, ".toml")

    def _files(self, directory: str, suffix: str) -> dict[str, bytes]:
        disk, found = self._env.disk, {}
        try:
            exists = disk.exists(directory)
        except PermissionError:  # a server that needs none may be unable to look
            exists = False
        for name in sorted(disk.list_directory(directory)) if exists else ():
            if name.endswith(suffix) and name.isprintable() and not name.startswith("._"):
                try:
                    found[name.removesuffix(suffix)] = disk.read_file(f"{directory}/{name}")
                except (PermissionError, IsADirectoryError, FileNotFoundError) as error:
                    log.warning("%s: %s/%s: %s", self._env.name, directory, name, error.strerror)
        return found

    async def _take_keys(self, files: dict[str, bytes]) -> None:
        keys, wrapped = dict[str, bytes](), dict[str, WrappedKey]()
        for name, text in files.items():
            key = parse_key_file(text)
            if isinstance(key, WrappedKey):
                wrapped[name] = key
            elif key:
                keys[name] = key
            else:
                warning = "%s: %s/%s.key is no key: a key has 64 hexadecimal digits, or is wrapped"
                log.warning(warning, self._env.name, self._keys_dir, name)
        before = {name: self._keys[digest] for name, digest in self._names.items()}
        self._keys = {key_digest(key): key for key in keys.values()}
        self._names = {name: key_digest(key) for name, key in keys.items()}
        if any(key_digest(key) not in self._keys for key in before.values()):
            self.on_key_removed()
        await self.wrapped_keys.keep(wrapped, plain=before)

    def _take_buckets(self, files: dict[str, bytes]) -> None:
        before, problems, self._buckets = self._buckets, {}, {}
        for name, text in files.items():
            try:
                settings = parse_settings(name, text, self._buckets_dir)
            except Failure as error:
                problems[name] = error.message
                continue
            if name in before and before[name][0] == settings:
                self._buckets[name], problems[name] = before.pop(name), self._problems[name]
            else:
                self._buckets[name] = settings, Bucket(self._env, name, settings)
                problems[name] = ""
        self._problems = problems
        for _, bucket in before.values():
            bucket.close()

    async def probe(self, name: str, *, writes: bool = False) -> None:
        """Find out whether a bucket works. With `writes`, also try that, and leave the marker."""
        if name not in self._buckets:
            return
        bucket, marker, problem = self.bucket(name), self.prefix() + "cluster", ""
        try:
            if writes:
                await bucket.put(marker, _MARKER)
                await bucket.delete(f"{marker}-{self._config.id}")
                await bucket.list(marker)
            await self.get(name, marker, 0, 1)
        except Failure as error:
            problem = error.message
            if error.code is Code.NO_REPLICA:
                problem = f"bucket {name} lacks {marker}: it was emptied, or is another one"
        if name in self._problems:
            self._problems[name] = problem
