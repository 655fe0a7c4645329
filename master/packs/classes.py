"""Creates and changes storage classes, once it is sure that the servers can carry them.

Whatever is refused changes nothing, and gets one line with the cause and the remedy. A class's key
never changes: its place among the keys is part of the class's number, by which clients decide
whether a file may move (`dfs.rules.namespace.storage_classes`).
"""

import errno
from collections.abc import Iterator

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.classes import (
    NAME,
    NAME_RULE,
    NEVER,
    SECONDS_MAX,
    UNLIMITED,
    ClassDefined,
    DefineClass,
    Returns,
    Storage,
    StorageClass,
)
from dfs.messages.cluster import ServerMode
from dfs.messages.packs import InspectStorage
from dfs.rules.chunk.redundancy import PIECES_MAX
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace.storage_classes import takes_back
from dfs.runtime.lock import Lock
from master.chunks.servers import Chunkservers
from master.packs import layouts
from master.packs.jobs import Jobs
from master.shared import Shared
from master.state import queries
from master.state.level import level_at_least
from master.state.mirror.records import is_copied_class
from master.state.packs import storage_classes
from master.state.packs.pack_commands import PutClass

CLASSES_MAX = 4096
INSPECT_S = 10.0  # for one server to try a bucket

Known = dict[int, StorageClass]


def refused(text: str) -> Failure:
    return Failure(Code.CONFIG, text)


class ClassDefinitions:
    """The changes of classes, one at a time."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, jobs: Jobs) -> None:
        self._env, self._tables, self._clock = shared.env, shared.tables, shared.raft.clock
        self._chunkservers, self._jobs, self._turn = chunkservers, jobs, Lock()

    async def define(self, message: DefineClass) -> ClassDefined:
        """See `DefineClass`. A repeated request gets the same answer."""
        if message.caller.uid:
            raise Failure(Code.ERRNO, "only root defines storage classes", errno=errno.EPERM)
        async with self._turn:
            known, one = storage_classes.by_number(self._tables), message.storage_class
            old = next((c for c in known.values() if c.name.lower() == one.name.lower()), None)
            if old is not None:
                one = replace(one, number=old.number, key_digest=old.key_digest)
            if old is not None and not message.knows_returns:
                one = replace(one, returns=_kept_returns(one, old))
            encrypts_replicas = level_at_least(self._tables, ENCRYPTED_REPLICAS)
            if one.key and one.after_s == NEVER and not encrypts_replicas:
                raise refused(
                    "a class with a key has to pack until the upgrade is over: set --after"
                )
            one = replace(one, then_since_s=self._then_since_s(one, old))
            is_copy = old is not None and is_copied_class(self._tables, old)  # `create` replaces it
            _check_name(one, old, known, creates=message.creates and not is_copy)
            _check_fields(one, known)
            warnings = _check_code(one, force=message.force) if _differs(one, old, "k", "m") else ()
            if _differs(one, old, "then") and not message.force:
                _check_key_stays(one, known)
            if _differs(one, old, "then", "returns"):
                warnings += _check_returns(one, known, force=message.force)
            digest = await self._check_servers(one, old)
            _check_same_key(one, digest, known)
            if old is None:
                one = replace(
                    one, number=storage_classes.next_number(known, digest), key_digest=digest
                )
            await self._jobs.propose(PutClass(one))
        return ClassDefined(one, warnings)

    def _then_since_s(self, one: StorageClass, old: StorageClass | None) -> int:
        if one.then == NEVER:
            return 0
        return (old and old.then_since_s) or self._clock.now_ns() // 10**9

    async def _check_servers(self, one: StorageClass, old: StorageClass | None) -> bytes:
        """Raise Failure CONFIG unless the servers have all that the class needs.

        Returns the digest of its key.
        """
        placing = self._jobs.placing
        if self._chunkservers.awaits_reports():
            raise Failure(Code.OVERLOADED, "the chunkservers are registering with a new leader")
        tiers = sorted({live.storage.tier for live in placing.ready()} - {""})
        if _differs(one, old, "tier") and one.tier and one.tier not in tiers:
            text = f"no chunkserver has the tier {one.tier}: set `tier` in their configuration"
            raise refused(text + (f", or choose one of {', '.join(tiers)}" if tiers else ""))
        if (one.k or one.tier) and _differs(one, old, "k", "m", "tier", "bucket"):
            try:
                placing.must_carry(one)
            except Failure as failure:
                raise refused(f"{failure.message}: add servers, or choose a smaller code") from None
        if not (one.key and _differs(one, old, "key", "bucket")):
            return one.key_digest
        found = await self._storages("")
        digest = _common_digest(one.key, found)
        for server, storage in (await self._storages(one.bucket)).items() if one.bucket else ():
            if problem := storage.bucket_problem(one.bucket):
                raise refused(f"chunkserver {server}: {problem}")
        return digest

    async def _storages(self, bucket: str) -> dict[int, Storage]:
        """Have each server read its files now, and try the bucket. Stops at the first problem."""
        found: dict[int, Storage] = {}
        for live in self._jobs.placing.ready():
            with self._env.clock.move_on_after(INSPECT_S):
                found[live.id] = await self._jobs.order(live.id, InspectStorage(bucket))
            if live.id not in found:
                text = f"chunkserver {live.id} gets no answer from bucket {bucket}"
                raise refused(f"{text}: check the endpoint in its {bucket}.toml, and the network")
            if live.setup is not None:
                live.setup = replace(live.setup, storage=found[live.id])
            if bucket and found[live.id].bucket_problem(bucket):
                break
        return found

    def check_drain(self, server: int, with_packs: list[StorageClass]) -> None:
        """Raise Failure CONFIG if a chosen code would lack servers without that one."""
        modes, servers = self._chunkservers.modes(), queries.servers(self._tables)
        leaving = {
            s for (s, disk), m in modes.items() if not disk and m.mode == ServerMode.DRAINING
        }
        for one in (one for one in with_packs if one.k and not one.bucket):
            form = layouts.Form(one.k, one.m)
            zones = {id: zone for id, _, zone in servers if self._may_be_in(id, one.tier)}
            others = [id for id in zones if id != server and id not in leaving]
            staying = {self._chunkservers.machines.name_of(id) or id: zones[id] for id in others}
            if server in zones and not layouts.fits(form, staying.values()):
                what = "machines" if len(staying) < len(others) else "chunkservers"
                text = f"class {one.name} needs {form.servers} {what} for {form}"
                remedy = f"add one first, or run `dfs class change {one.name} --code auto`"
                raise refused(f"{text}, and {len(staying)} would be left: {remedy}")

    def _may_be_in(self, server: int, tier: str) -> bool:
        live = self._chunkservers.find(server)
        return not tier or live is None or live.storage.tier == tier


def _differs(one: StorageClass, old: StorageClass | None, *fields: str) -> bool:
    return old is None or any(getattr(one, name) != getattr(old, name) for name in fields)


def _check_name(
    one: StorageClass, old: StorageClass | None, known: Known, *, creates: bool
) -> None:
    for what, name in (
        ("class", one.name),
        ("tier", one.tier),
        ("key", one.key),
        ("bucket", one.bucket),
    ):
        if (name or what == "class") and not NAME.fullmatch(name):
            raise refused(f"{name[:80]!r} cannot be the name of a {what}: {NAME_RULE}")
    if old is None and not creates:
        raise refused(f"there is no class {one.name}: see `dfs class list`")
    if old is not None and creates and one != old:
        raise refused(f"class {old.name} exists already: use `dfs class change`, or another name")
    if old is None and len(known) >= CLASSES_MAX:
        raise refused(f"there are {CLASSES_MAX} classes, and there can be no more")
    if old is not None and one.key != old.key:
        raise refused("a class keeps its key: create another class, and give the files that one")
    if old is not None and old.name == "hot" and one.after_s != NEVER:
        raise refused("class hot never packs: give the files another class with `dfs class set`")


def _check_fields(one: StorageClass, known: Known) -> None:
    times = one.after_s - NEVER, one.idle_s, one.erase_within_s
    if not all(0 <= seconds <= SECONDS_MAX for seconds in times):
        raise refused("the times of a class are between 0 and 100 years")
    if one.bucket and not one.key:
        raise refused("packs in an outside bucket have to be encrypted: add --key")
    if one.bucket and (one.k or one.tier):
        raise refused("packs in an outside bucket have no code and no tier: leave those out")
    if (one.then == NEVER) != (not one.idle_s):
        raise refused("--then and --idle belong together: give both, or neither")
    following, seen = (
        one.then,
        {one.number} if one.name in [c.name for c in known.values()] else set(),
    )
    while following != NEVER:
        if following not in known:
            raise refused("the class after --then does not exist: see `dfs class list`")
        if following in seen:
            raise refused(f"--then would lead back to class {one.name}: choose another class")
        seen.add(following)
        following = known[following].then


def _check_key_stays(one: StorageClass, known: Known) -> None:
    if one.key and one.then != NEVER and not known[one.then].key:
        text = f"class {known[one.then].name} has no key, so idle files would be stored unencrypted"
        raise refused(f"{text}: choose a class with a key, or add --force")


def _kept_returns(one: StorageClass, old: StorageClass) -> Returns | None:
    """Return the options that an older command cannot send. A new time ends `--idle auto`."""
    if old.returns is None or one.then == NEVER:
        return None
    return old.returns if one.idle_s == old.idle_s else replace(old.returns, hot_bytes=0)


def _check_returns(one: StorageClass, known: Known, *, force: bool) -> tuple[str, ...]:
    """Return the warnings."""
    if one.returns is None:
        return ()
    if one.then == NEVER:
        raise refused("only files that idleness has moved return: add --then and --idle")
    if not all(0 <= size <= UNLIMITED for size in (one.returns.budget_bytes, one.hot_bytes)):
        raise refused("the sizes of a class are between 0 and 8 EiB")
    keeping = next((c for c in _chain(one, known) if not takes_back(one, c.number)), None)
    if keeping is None:
        return ()
    if force:
        return (f"files do not return from class {keeping.name}, since they would lose its key",)
    text = f"files that return from class {keeping.name} would lose its key"
    raise refused(f"{text}: add --return-unencrypted, or --force to leave them there")


def _chain(one: StorageClass, known: Known) -> Iterator[StorageClass]:
    """Yield the classes that its idle files pass through. `_check_fields` has found an end."""
    while one.then != NEVER:
        yield (one := known[one.then])


def _check_same_key(one: StorageClass, digest: bytes, known: Known) -> None:
    for other in known.values():
        if other.key == one.key and other.key_digest != digest:
            text = f"{one.key}.key is not the key of that name with which {other.name} was made"
            raise refused(f"{text}: put that file back, and give a new key another name")


def _check_code(one: StorageClass, *, force: bool) -> tuple[str, ...]:
    """Return the warnings."""
    code = f"{one.k}+{one.m}"
    if (one.k, one.m) != (0, 0) and not (one.k >= 2 and one.m >= 1 and one.k + one.m <= PIECES_MAX):
        raise refused(
            f"{code} is no code: K is at least 2, M at least 1, both {PIECES_MAX} at most"
        )
    if one.m == 1 and not force:
        raise refused(f"{code} loses data when two disks fail: take M of 2 or 3, or add --force")
    if one.m == 1:
        return (f"{code} loses data when a second disk fails during a repair",)
    if one.m == 2:
        return (
            f"{code} survives two failures, but is less safe than three copies; M = 3 is safer",
        )
    return ()


def _common_digest(name: str, storages: dict[int, Storage]) -> bytes:
    digests = {server: dict(storage.keys).get(name) for server, storage in storages.items()}
    first = next(iter(digests.values()), None)
    for server, digest in digests.items():
        if problem := storages[server].key_problem(name):
            raise refused(f"chunkserver {server} cannot unwrap the key {name}: {problem}")
        if digest is None:
            text = f"chunkserver {server} has no key {name}: make it with `dfs class key {name}`"
            raise refused(f"{text}, and copy {name}.key into `keys_dir` of every chunkserver")
        if digest != first:
            text = f"chunkserver {server} has another key {name} than chunkserver {min(digests)}"
            raise refused(f"{text}: copy the same file to all")
    if first is None:
        raise refused(f"no chunkserver is alive to show the key {name}: see `dfs status`")
    return first
