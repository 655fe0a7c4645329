"""Judges whether the packs of a class can be read where they are, and says why not. Pure.

A client asks only some servers for a packed chunk (`master.state.chunks.chunkmap.readers_of`). One
of them needs the class's key, and the buckets of all packs that the chunk uses. So a key on another
server does not help, and the bucket that the class names now is beside the point. The masters do
not follow each chunk here: a reader has to reach all buckets in which the class has packs.

`upkeep` adds each pack during its walk. Missing copies and pieces are counted by repair.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from dfs.messages.classes import ClassProblem, Storage, StorageClass

SERVERS_NAMED = 8

Storages = Mapping[int, Storage]  # of the live servers, by id
Reach = frozenset[str]  # the buckets that one server can use


@dataclass(slots=True)
class Readability:
    """What a walk has found about the packs of one class."""

    buckets: Counter[str] = field(default_factory=Counter)  # the packs in each
    without_key: int = 0  # packs whose live readers all lack the key
    lost: int = 0  # packs that lack data which is in use
    why_lost: str = ""  # of the first one
    # The other packs, counted by what their readers reach. There are few such combinations.
    reaches: Counter[frozenset[Reach]] = field(default_factory=Counter)

    def add(self, one: StorageClass, bucket: str, readers: Iterable[Storage]) -> None:
        """Count a pack, given what its live readers have."""
        if bucket:
            self.buckets[bucket] += 1
        live = list(readers) if one.key else []
        with_key = [storage for storage in live if has_key(storage, one)]
        if with_key:
            self.reaches[frozenset(map(_reach, with_key))] += 1
        elif live:
            self.without_key += 1

    def add_lost(self, why: str) -> None:
        self.lost += 1
        self.why_lost = self.why_lost or why

    def is_out_of_reach(self) -> bool:
        """Whether a pack has no reader that can use the class's buckets."""
        needed = frozenset(self.buckets)
        return not all(any(map(needed.issubset, readers)) for readers in self.reaches)


def has_key(storage: Storage, one: StorageClass) -> bool:
    return not one.key or any(digest == one.key_digest for _, digest in storage.keys)


def _reach(storage: Storage) -> Reach:
    return frozenset(bucket.name for bucket in storage.buckets if not bucket.problem)


def obstacles(
    one: StorageClass,
    found: Readability,
    storages: Storages,
    *,
    has_data: bool,
) -> Iterator[ClassProblem]:
    """Yield the keys and buckets that the class or its packs need, and that servers lack."""
    lacking = [server for server, storage in storages.items() if not has_key(storage, one)]
    is_unreadable = found.without_key > 0 or (has_data and len(lacking) == len(storages))
    withheld = [server for server in lacking if storages[server].key_problem(one.key)]
    if without_file := [server for server in lacking if server not in withheld]:
        text = f"the key {one.key} is missing on chunkserver {_listed(without_file)}"
        if any(one.key in dict(storages[server].keys) for server in without_file):
            text += f" ({one.key}.key there is another key than the class was made with)"
        yield ClassProblem(one.name, "key", text, is_unreadable)
    if withheld:
        text = f"the key {one.key} cannot be unwrapped on chunkserver {_listed(withheld)}"
        yield ClassProblem(one.name, "key", text, is_unreadable, remedy="see `dfs kms status`")
    for bucket in filter(None, dict.fromkeys((*found.buckets, one.bucket))):
        failing = [server for server, storage in storages.items() if storage.bucket_problem(bucket)]
        if failing:
            text = f"chunkserver {_listed(failing)}: {storages[failing[0]].bucket_problem(bucket)}"
            is_cut_off = len(failing) == len(storages) or found.is_out_of_reach()
            yield ClassProblem(one.name, "bucket", text, is_cut_off and bucket in found.buckets)


def losses(one: StorageClass, found: Readability) -> Iterator[ClassProblem]:
    if found.lost:
        others = f" (the first of {found.lost} packs)" if found.lost > 1 else ""
        yield ClassProblem(one.name, "data", found.why_lost + others, is_unreadable=True)


def _listed(servers: list[int]) -> str:
    named = ", ".join(map(str, servers[:SERVERS_NAMED]))
    return f"{named} and others" if len(servers) > SERVERS_NAMED else named
