"""A diff says what a comparison of two whole walks says, and reads only what has changed."""

import errno
import random
import stat
from collections.abc import Callable
from typing import Any

import pytest
import trio

import dfs.client.diff
from dfs.client.diff import ADDED, CHANGED, PRESENT, REMOVED, between
from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    CommitWrite,
    Create,
    MakeDirectory,
    MakeLink,
    Operation,
    RemoveDirectory,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.messages.snapshots import GetParents, ListTouched, ReadEntries
from dfs.net.rpc.codec import Message
from dfs.rules.namespace import queries
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import XATTRS
from master.history.snapshots import diff
from master.state import snapshots
from master.state.commands import DropSnapshot, RaiseLevel, ShowSnapshot, SweepPast, TakeSnapshot
from tests.master.state.machine_driver import Driver

Walk = dict[bytes, tuple[Any, ...]]  # by path: inode, mode, and what else counts
ANSWERS: dict[type, Callable[..., Message]] = {
    ListTouched: diff.touched,
    ReadEntries: diff.entries,
    GetParents: diff.parents,
}


class Cluster(Driver):
    """A state that answers as a leader. `meanwhile` happens before each answer."""

    def __init__(self) -> None:
        super().__init__()
        for level in range(1, snapshots.LEVEL + 1):
            self.command(RaiseLevel(level))
        self.requests = 0
        self.meanwhile: Callable[[], object] = lambda: None

    def take(self) -> int:
        number: int = self.command(TakeSnapshot(b"%d" % self.now_ns, 0, 0)).number
        self.command(ShowSnapshot(number))
        return number

    async def ask(self, message: Message) -> Message:
        self.requests += 1
        self.meanwhile()
        return ANSWERS[type(message)](self.tables, message)

    def diff(self, start: int, end: int = PRESENT) -> list[tuple[bytes, str]]:
        return [(one.path, one.how) for one in trio.run(between, self.ask, start, end)]

    def walk(self, number: int = ROOT_INODE, path: bytes = b"") -> Walk:
        one = self.attributes(number)
        state = number, one.mode, self.tables.get(XATTRS, key(number) + b"user.x")
        if not stat.S_ISDIR(one.mode):
            return {path: (*state, one.size_bytes, one.mtime_ns, one.data_version)}
        found: Walk = {path or b"/": state}
        for name in self.names(number):
            found |= self.walk(queries.lookup(self.tables, number, name).inode, path + b"/" + name)
        return found


def compared(old: Walk, new: Walk) -> list[tuple[bytes, str]]:
    paths = sorted(path for path in old | new if old.get(path) != new.get(path))
    return [(p, ADDED if p not in old else CHANGED if p in new else REMOVED) for p in paths]


def change(cluster: Cluster, chance: random.Random) -> None:
    """Carry out some operation. Many are refused."""
    there = list(cluster.walk().values())
    inode = chance.choice(there)[0]
    directories = [state[0] for state in there if stat.S_ISDIR(state[1])]
    one, other = (
        (chance.choice(directories), chance.choice((b"a", b"a\1", b"ab", b"\xff"))) for _ in "12"
    )
    operations: tuple[Operation, ...] = (
        *[Create(*one, 0o644, True, ROOT)] * 2,
        MakeDirectory(*one, 0o755, ROOT),
        MakeLink(inode, *one, ROOT),
        Unlink(*one, ROOT),
        RemoveDirectory(*one, ROOT),
        *[Rename(*one, *other, flags, ROOT) for flags in (0, 0, 2)],
        SetAttributes(inode, ROOT, mode=chance.choice((0o755, 0o700))),
        SetXattr(inode, b"user.x", chance.choice((b"1", b"2")), 0, ROOT),
        CommitWrite(inode, chance.randrange(9), ROOT),
    )
    cluster.perform(chance.choice(operations))


@pytest.mark.parametrize("seed", range(8))
def test_it_equals_the_comparison_of_two_walks(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pages are tiny, and removed snapshots are swept between two requests."""
    monkeypatch.setattr(diff, "PAGE", (2, 3, 500)[seed % 3])
    monkeypatch.setattr(dfs.client.diff, "WANTED_MAX", (2, 500)[seed % 2])
    cluster, chance, walks = Cluster(), random.Random(seed), dict[int, Walk]()
    for _ in range(6):
        walks[cluster.take()] = cluster.walk()
        for _ in range(chance.choice((5, 40, 60))):
            change(cluster, chance)
        cluster.reap()
    for number in chance.sample(sorted(walks), 3):
        cluster.command(DropSnapshot(number))
        del walks[number]
    walks[PRESENT] = cluster.walk()
    cluster.meanwhile = lambda: cluster.command(SweepPast(1))
    for start, old in walks.items():
        for end, new in walks.items():
            assert cluster.diff(start, end) == compared(old, new), (start, end)


def test_only_files_that_are_changed_in_place_cost_a_scan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(diff, "PAGE", 10)
    cluster = Cluster()
    large, small = cluster.directory(b"large"), cluster.directory(b"small")
    files = [cluster.file(b"%d" % number, large) for number in range(300)]
    number = cluster.take()
    cluster.file(b"new", small)
    cluster.remove(b"7", large)
    assert cluster.diff(number) == [(b"/large/7", REMOVED), (b"/small/new", ADDED)]
    assert cluster.requests < 10
    cluster.set(files[8], mode=0o600)
    assert (b"/large/8", CHANGED) in cluster.diff(number)
    assert cluster.requests > 30, "no request reads all entries"


def test_a_snapshot_that_is_removed_meanwhile_is_an_error() -> None:
    cluster = Cluster()
    number = cluster.take()
    cluster.meanwhile = lambda: cluster.command(DropSnapshot(number))
    with pytest.raises(Failure) as caught:
        cluster.diff(number)
    assert caught.value.errno == errno.ENOENT
