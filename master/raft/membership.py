"""Decides which masters are members.

This module writes the `members` table and the keys "cluster", "founding", "format", "lineage" and
"nonce" of `raft` (`master.raft.formats`).

A change of membership applies as soon as its entry is in the log, even before it is committed. If
the entry is truncated, the change is undone. So the present members are those of the table, which
has the applied changes, plus the later changes in the log. They are computed again from disk after
a restart, so uncommitted changes are not forgotten (H17). Only one change may be in progress. The
next one is refused until the previous one is applied and this leader has committed an entry of its
own term (H8).

A master is identified by its id and the nonce of its disk. Its address only says where to find it,
and may change. An id is never given out twice. So a known id with another nonce is a master that
has lost its disk, including votes and entries that it had acknowledged. It must not take part
again, but may come back under a new id.
"""

from collections.abc import Iterable

from dfs.errors import Code, Failure, unknown_format
from dfs.rules.levels import HIGHEST
from dfs.runtime import Env
from master.raft import formats
from master.raft.formats import Member
from master.raft.journal import StoreJournal
from master.store import MEMBERS, META, Store


class Membership:
    """The present members, according to the log."""

    def __init__(self, store: Store, journal: StoreJournal) -> None:
        self._store, self._journal = store, journal
        self.known: dict[int, Member] = {}  # including removed ones
        self.refresh(applied_index(store))

    @property
    def present(self) -> dict[int, Member]:
        """The present members, by id."""
        return {id: member for id, member in self.known.items() if member.present}

    def is_member(self, id: int) -> bool:
        member = self.known.get(id)
        return member is not None and member.present

    def refresh(self, applied: int) -> None:
        """Compute the members again after the log or the applied index has changed."""
        self.known = {m.id: m for m in stored_members(self._store)}
        for change in _changes(self._journal, applied):
            _make(change, self.known)

    def apply(self, verb: str, member: Member) -> None:
        """Apply a committed change to the table. A pure function of table and change."""
        table = {m.id: m for m in stored_members(self._store)}
        _make((verb, member), table)
        changed = table.get(member.id)
        if changed is not None:
            self._store.put(MEMBERS, *formats.pack_member(changed))

    def pending(self, applied: int) -> bool:
        """Whether the log has a change that is not applied yet."""
        return bool(_changes(self._journal, applied))

    def check_change(self, verb: str, member: Member) -> None:
        """Raises Failure CONFIG when the change is impossible for the present members."""
        known = self.known.get(member.id)
        if verb == formats.ADD and known is not None:
            state = "a member already" if known.present else "of a removed master; take a new id"
            raise Failure(Code.CONFIG, f"master id {member.id} is {state}")
        if verb != formats.ADD and not self.is_member(member.id):
            raise Failure(Code.CONFIG, f"no master has the id {member.id}")
        if verb == formats.REMOVE and len(self.present) == 1:
            raise Failure(Code.CONFIG, f"master {member.id} is the last one")


def refusal(known: dict[int, Member], id: int, nonce: bytes) -> str | None:
    """Return why a master with that id and disk may not take part, or None."""
    member = known.get(id)
    if member is None or member.nonce == nonce:
        return None
    return (
        f"the disk of master {id} is not the one the cluster knows. If the disk is not mounted, "
        "mount it and start the master again. If this master had another id before, give it that "
        "one again. Only if the disk is lost, the master must come back under a new "
        f"id: `dfs master remove {id}`, give it a new id in its configuration, empty its data_dir "
        "and start it, then `dfs master add NEW-ID ADDRESS` (docs/operate/operations.md)"
    )


def outdated(mine: int, theirs: int, id: int) -> str | None:
    """Return why a master with an older lineage may not take part, or None if it is not older."""
    if theirs >= mine:
        return None
    return (
        f"the disk of master {id} is of the group of masters that was replaced by one founded "
        f"anew (lineage {mine}, it has {theirs}); what it holds is out of date: set its data_dir "
        f"aside, start it on an empty one, then `dfs master add {id} ADDRESS` "
        "(docs/operate/backup.md)"
    )


def _changes(journal: StoreJournal, applied: int) -> list[tuple[str, Member]]:
    found = (formats.unpack_change(command) for command, _, _ in journal.after(applied))
    return [change for change in found if change is not None]


def _make(change: tuple[str, Member], members: dict[int, Member]) -> None:
    verb, member = change
    known = members.get(member.id)
    if verb == formats.ADD and known is None:
        members[member.id] = member
    elif verb == formats.REMOVE and known is not None:
        members[member.id] = Member(known.id, known.address, known.nonce, False)
    elif verb == formats.MOVE and known is not None:
        members[member.id] = Member(known.id, member.address, known.nonce, known.present)


# -- what is stored


def check_format(store: Store, about: str = "the state file") -> None:
    """Raise Failure unless the store is empty or belongs to a master.

    CONFIG for an unknown format.
    """
    found = store.get(META, b"format")
    if found is None and any(True for _ in store.scan(META)):
        raise Failure(Code.DISK, f"{about} was not made by this program")
    known = [formats.format_at(level) for level in range(HIGHEST + 1)]
    if found is not None and found not in known:
        text = f"it has format {found!r}, this version knows {known[-1]!r}"
        raise unknown_format(about, text)


def claim(store: Store, env: Env, name: str) -> None:
    """Prepare an empty store for this master: its format, and a nonce for its disk. Raises Failure.

    `name`: the cluster's name in the present configuration.
    """
    check_format(store)
    if store.get(META, b"format") is None:
        store.put(META, b"format", formats.format_at(0))
        store.put(META, b"nonce", env.random.token(formats.NONCE_BYTES))
    if cluster(store) != name:
        store.put(META, b"cluster", name.encode())


def cluster(store: Store) -> str:
    """The name of the cluster that this state belongs to; "" in old states, which lack it."""
    return (store.get(META, b"cluster") or b"").decode()


def stored_members(store: Store) -> Iterable[Member]:
    return [formats.unpack_member(*pair) for pair in store.scan(MEMBERS)]


def applied_index(store: Store) -> int:
    """The log index up to which the state tables are applied; 1 in a new cluster."""
    stored = store.get(META, b"applied")
    return formats.unpack_u64(stored) if stored else 1


def founding(store: Store) -> bytes:
    """The encoded founding members of the cluster; b"" while this master does not know them."""
    return store.get(META, b"founding") or b""


def lineage(store: Store) -> int:
    """The group of masters to which this disk belongs (`formats`)."""
    stored = store.get(META, b"lineage")
    return formats.unpack_u64(stored) if stored else 0


def take_lineage(store: Store, number: int) -> None:
    """Store that this disk belongs to that group."""
    if number:
        store.put(META, b"lineage", formats.pack_u64(number))


def found(store: Store, packed: bytes) -> None:
    """Store the founding members.

    This makes the state of index 1, which is the same on every master.
    """
    store.put(META, b"founding", packed)
    for member in formats.unpack_founding(packed):
        store.put(MEMBERS, *formats.pack_member(member))
