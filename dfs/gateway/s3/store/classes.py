"""S3's storage classes: the cluster's classes under their names in upper case.

STANDARD means the class that an object's directory gives it. No request takes an object out of the
key of its directory's class.

Programs send classes to a cluster that knows none of them, and expect to be served. So Amazon's
names mean STANDARD unless a class has that name, and so does any name until root has made a class.
Classes are never removed or renamed, so only a name or number that is unknown needs a new list.
"""

from dfs.client import Client, classes
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import directories
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.paths import split
from dfs.gateway.s3.store.record import Found, Record
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.rules.namespace.storage_classes import key_of, when_restored
from dfs.runtime import Env

HEADER = "x-amz-storage-class"
STANDARD = "STANDARD"
INTELLIGENT_TIERING = "INTELLIGENT_TIERING"  # its objects keep that name while they are cold
ARCHIVES = ("GLACIER", "DEEP_ARCHIVE")  # programs expect that these have to be restored
OF_AMAZON = (
    *ARCHIVES,
    "EXPRESS_ONEZONE",
    "FSX_ONTAP",
    "FSX_OPENZFS",
    "GLACIER_IR",
    INTELLIGENT_TIERING,
    "ONEZONE_IA",
    "OUTPOSTS",
    "REDUCED_REDUNDANCY",
    "SNOW",
    "STANDARD_IA",
)
BUILT_IN = 2  # classes that every cluster has
FRESH_S = 1.0  # for so long a name that means STANDARD is not looked up again
LARGE_BYTES = 64 << 30  # a larger file gets its class in several steps


class Classes:
    """The classes of one shard, as one gateway knows them. Each shard has its own numbers."""

    def __init__(self, env: Env, client: Client, shard: int = 0) -> None:
        self._env, self._client, self._shard = env, client, shard
        self._by_number: dict[int, StorageClass] = {}
        self._by_name: dict[str, int] = {}
        self._fresh_until = 0.0  # monotonic

    async def refresh(self) -> None:
        known = (await classes.listed(await self._client.client_in(self._shard))).classes
        self._by_number = {one.number: one for one in known}
        self._by_name = {one.name.upper(): one.number for one in known}
        self._fresh_until = self._env.clock.monotonic() + FRESH_S

    # -- from names to numbers

    async def asked(self, name: str, bucket: Bucket, key: str) -> int | None:
        """Return the class for a new object; None: its directory's. Raises S3Error."""
        upper = name.upper() or STANDARD
        if upper != STANDARD and upper not in self._by_name:
            if self._env.clock.monotonic() >= self._fresh_until:
                await self.refresh()
            is_tolerated = upper in OF_AMAZON or len(self._by_name) <= BUILT_IN
            if is_tolerated and upper not in self._by_name:
                return None
        return await self.named(upper, bucket, key)

    async def named(self, name: str, bucket: Bucket, key: str = "") -> int | None:
        """Like `asked`, but the class has to exist. Without a key it is for the whole bucket."""
        if name.upper() == STANDARD:
            return None
        if name.upper() not in self._by_name:
            await self.refresh()
        number = self._by_name.get(name.upper())
        if number is None:
            text = f"there is no storage class {name[:80]!r}: use {STANDARD}"
            raise S3Error("InvalidStorageClass", f"{text}, or one of `dfs class list`")
        if when_restored(number, await self.given(bucket, key)) != number:
            text = f"storage class {name} lacks the key that encrypts this directory"
            raise S3Error("InvalidStorageClass", f"{text}: use {STANDARD}, or a class with it")
        return number

    async def recorded(self, record: Record) -> int | None:
        """Return this site's number of the class that a record names; None: the directory's."""
        if record.storage_class is None or not record.class_name:
            return record.storage_class
        if record.class_name not in self._by_name:
            await self.refresh()
        number = self._by_name.get(record.class_name)
        if key_of(record.storage_class) and not key_of(number or 0):  # see `dfs.mirror.classes`
            return self._by_name.get(f"{record.class_name}-ENCRYPTED", number)
        return number

    async def given(self, bucket: Bucket, key: str) -> int:
        """Return the class that the key's directory has, or would inherit."""
        names = split(key)[0] if key else []
        return (await directories.nearest(self._client, bucket.directory, names)).storage_class

    # -- from numbers to names

    async def name(self, number: int | None) -> str:
        if number is not None and number not in self._by_number:
            await self.refresh()
        one = None if number is None else self._by_number.get(number)
        return STANDARD if one is None else one.name.upper()

    async def shown(self, bucket: Bucket, found: Found) -> str:
        """Return an object's class. The class that all files had at first is STANDARD, too."""
        number, asked = found.attributes.storage_class, await self.recorded(found.record)
        if number or asked is not None:
            home = await classes.home_of(self._client, found.attributes)
            if home is not None and await self.name(home) == INTELLIGENT_TIERING:
                number = home
        if found.record.is_object or number == asked:  # a directory keeps the class that it has
            return await self.name(asked)
        if not number or number == await self.given(bucket, found.key):
            return STANDARD
        return await self.name(number)

    # -- transitions

    async def move(self, bucket: Bucket, found: Found, name: str) -> None:
        """Give an object that class, unless idleness has taken it further. Raises S3Error.

        In either case it no longer returns to a class before that one.
        """
        number, file = await self.named(name, bucket, found.key), found.attributes
        number = await self.given(bucket, found.key) if number is None else number
        if found.record.is_object:
            return
        home, following = await classes.home_of(self._client, file), self._following(number)
        if file.storage_class in following:
            if home not in (None, number, *following):
                await classes.set_class(self._client, file.inode, file.storage_class, ROOT, number)
        elif file.storage_class != number or home is not None or file.size_bytes > LARGE_BYTES:
            await classes.set_class(self._client, file.inode, number, ROOT)

    def _following(self, number: int) -> list[int]:
        found = list[int]()
        while (one := self._by_number.get(number)) is not None and one.then not in found:
            found.append(number := one.then)
        return found
