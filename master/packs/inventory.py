"""What chunkservers and buckets have, as one leader learns it during a search for packs.

The leftovers that it finds go into the state (`master.state.packs.leftovers`), which sorts them by
pack. In memory are three bits for each handle, and the handles whose labels are still to be read.
"""

from array import array
from collections.abc import Sequence
from functools import partial

from dfs.errors import Code, Failure
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import DiskState, ReplicaReport
from dfs.messages.packs import BodyPage, ListBodies, ReadLabels
from dfs.rules.chunk.handles import HandleSet, is_of_pack, number_of
from master.chunks.servers import Chunkservers
from master.leases.dry_run import dry_run
from master.packs.jobs import Jobs
from master.packs.walks import walk
from master.shared import Shared
from master.state import queries
from master.state.chunks.replicas import next_version
from master.state.commands import Adoption
from master.state.packs import leftovers, pack_rows, storage_classes
from master.state.packs.pack_commands import AdoptUnpacked, NoteLeftovers
from master.state.packs.pack_rows import Pack
from master.state.records import Chunk
from master.state.recovery import recovering

AT_ONCE = 256  # labels of one order, and adoptions of one command


class Inventory:
    """`seen` has the bodies, pieces and bucket objects that exist somewhere.

    `present` has the handles with a replica on a server of their set, and `sound` those of them
    where that is undamaged and of the chunk's version.
    """

    def __init__(self, shared: Shared, chunkservers: Chunkservers, jobs: Jobs) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._chunkservers, self._jobs = chunkservers, jobs
        self.seen, self.present, self.sound = HandleSet(), HandleSet(), HandleSet()
        self._unread: dict[int, array[int]] = {}  # by server
        self._tokens: dict[str, str | None] = {}  # of each bucket's next page; None after the last
        self._named: dict[str, None] | None = None  # the buckets of packs
        self._known = HandleSet()  # the bodies that packs have had in buckets

    async def propose(self, command: object) -> None:
        """Commit a command, unless it needs a damaged row. Raises Failure."""
        dry_run(self._tables, command, 0)
        await self._jobs.propose(command)

    # -- chunkservers

    async def report(self, server: int, replicas: Sequence[ReplicaReport]) -> bool:
        """Learn from a server's report. Returns whether it has a leftover."""
        below, unpacked = leftovers.held_below(self._tables), list[Adoption]()
        is_recovering, before = recovering(self._tables), len(self._unread.get(server, ()))
        for one in replicas:
            is_old = is_recovering or number_of(one.handle) < below
            if not is_old or one.state == ReplicaState.JOINING or one.disk == DiskState.DEAD:
                continue
            chunk = queries.readable_chunk(self._tables, one.handle)
            is_member = chunk is not None and server in chunk.servers
            if is_of_pack(one.handle):
                self._note_part(server, one, chunk if is_member else None)
            elif chunk is not None:
                if one.is_unpacked and self._is_news(one, chunk, is_member=is_member):
                    unpacked.append(Adoption(one.handle, one.version, server, True))
                    is_member = True
                is_member |= bool(is_recovering) and one.version > chunk.version
                if is_member:
                    self.present.add(one.handle)
                if is_member and one.version >= chunk.version and _is_sound(one):
                    self.sound.add(one.handle)
        lengths = {
            one.handle: one.length_bytes for one in replicas if one.is_cut and _is_sound(one)
        }
        for at in range(0, len(unpacked), AT_ONCE):
            some = tuple(unpacked[at : at + AT_ONCE])
            cuts = tuple((one.handle, lengths[one.handle]) for one in some if one.handle in lengths)
            await self.propose(AdoptUnpacked(some, self._limits.chunk_replicas, cuts))
        return len(self._unread.get(server, ())) > before

    def _note_part(self, server: int, one: ReplicaReport, member_of: Chunk | None) -> None:
        self.seen.add(one.handle)
        if member_of is not None:
            self.present.add(one.handle)
        if member_of is None or one.version > member_of.version:
            self._unread.setdefault(server, array("Q")).append(one.handle)

    def _is_news(self, one: ReplicaReport, chunk: Chunk, *, is_member: bool) -> bool:
        """Whether an unpacked replica is from before the recovery, and the state lacks that."""
        if not chunk.version <= one.version < next_version(self._tables, 0):
            return False
        if chunk.packing is not None:
            return _is_sound(one)
        if one.is_cut and chunk.reaches(one.length_bytes + 1):
            return True
        return bool(chunk.bases) or not is_member or one.version > chunk.version

    def unread(self) -> list[int]:
        """Return the registered servers that have labels which were not read yet."""
        known = partial(queries.server_entry, self._tables)
        return [server for server, handles in self._unread.items() if handles and known(server)]

    async def read_labels(self, server: int) -> None:
        """Note the server's leftovers in the state. Raises Failure."""
        unread = self._unread[server]
        while unread:
            first = max(0, len(unread) - AT_ONCE)
            some = tuple(unread[first:])
            labels = await self._jobs.order(server, ReadLabels(some))
            replicas = tuple((server, handle) for handle in some)
            await self.propose(NoteLeftovers(labels.found, replicas))
            del unread[first : first + len(some)]

    # -- buckets

    async def unlisted(self) -> list[str]:
        """Return the buckets that are still to be listed: those of servers, classes and packs."""
        if self._named is None:
            named: dict[str, None] = {}

            async def visit(value: bytes) -> None:
                body = storage_classes.decode_row(Pack, value).body
                if body.bucket:
                    named[body.bucket] = None
                    self._known.add(body.number)

            await walk(self._env, partial(pack_rows.after, self._tables), visit)
            self._named = named
        names = [one.bucket for one in storage_classes.by_number(self._tables).values()]
        names += [one.name for live in self._chunkservers.alive() for one in live.storage.buckets]
        names += self._named
        return [n for n in dict.fromkeys(names) if n and self._tokens.get(n, "") is not None]

    async def has_objects(self, bucket: str) -> bool:
        """Whether the bucket has a body. This changes nothing. Raises Failure."""
        server, token = self.reader(bucket), ""
        while True:
            page: BodyPage = await self._jobs.order(server, ListBodies(bucket, token))
            if page.bodies or not (token := page.token):
                return bool(page.bodies)

    async def list_bucket(self, bucket: str) -> None:
        """Note the bucket's leftovers in the state. After a Failure it goes on where it was."""
        server = self.reader(bucket)
        while (token := self._tokens.setdefault(bucket, "")) is not None:
            page: BodyPage = await self._jobs.order(server, ListBodies(bucket, token))
            for number in page.bodies:
                self.seen.add(number)
            unknown = [n for n in dict.fromkeys(page.bodies + page.labels) if self._is_left(n)]
            for at in range(0, len(unknown), AT_ONCE):
                some = tuple(unknown[at : at + AT_ONCE])
                labels = await self._jobs.order(server, ReadLabels(some, bucket))
                objects = tuple((bucket, number) for number in some)
                await self.propose(NoteLeftovers(labels.found, (), objects))
            self._tokens[bucket] = page.token or None

    def _is_left(self, number: int) -> bool:
        is_new = leftovers.held_below(self._tables) <= number < queries.next_handle(self._tables)
        return number not in self._known and not (is_new and recovering(self._tables) is None)

    def note_adopted(self, number: int) -> None:
        """A pack is about to get this body."""
        self._known.add(number)

    def reader(self, bucket: str) -> int:
        """Return a server that has the settings of this bucket; any with "". Raises Failure.

        A bucket that this cluster has never used lacks its marker, and can be listed anyway.
        """
        known = self._chunkservers
        able = [live for live in known.alive() if known.connected(live.id)]
        if not able:
            raise Failure(Code.UNAVAILABLE, "no chunkserver is connected")
        if bucket:
            able = [live for live in able if bucket in (one.name for one in live.storage.buckets)]
            able = [live for live in able if not live.bucket_problem(bucket)] or able
        if not able:
            text = f"no chunkserver knows bucket {bucket}: put {bucket}.toml into `buckets_dir`"
            raise Failure(Code.UNAVAILABLE, text)
        return able[self._env.random.randrange(len(able))].id


def _is_sound(one: ReplicaReport) -> bool:
    return one.state == ReplicaState.SETTLED and not one.damaged and one.disk == DiskState.WORKS
