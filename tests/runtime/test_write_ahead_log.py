"""The log in front of a key-value file loses nothing, wherever the power goes."""

import errno
import random
from collections.abc import Callable

import pytest

from dfs.errors import Code, Failure
from dfs.runtime import File, KeyValue, WriteBatch, write_ahead_log
from dfs.runtime.write_ahead_log import EPOCH_KEY, SUFFIX, LoggedKeyValue
from tests.simulation.world import World

META = "meta"
PATH, TABLES = "/data/state", (META, "one", "two")
FORMAT = WriteBatch({META: {b"format": b"new"}})
Content = dict[str, dict[bytes, bytes]]


class Node:
    """A disk on which a store is opened again and again."""

    def __init__(self, seed: int) -> None:
        self.world, self.opened = World(seed), 0

    def open(self) -> LoggedKeyValue:
        disk = self.world.env("node").disk
        disk.make_directory("/data")
        self.opened += 1
        file = disk.open_key_value(PATH, TABLES, 1 << 30)
        return LoggedKeyValue(disk, PATH, file, META, is_new, self.opened * 1000)


def is_new(file: KeyValue) -> bool:
    return file.get(META, b"format") == b"new"


def content(store: LoggedKeyValue) -> Content:
    return {table: dict(store.scan(table)) for table in ("one", "two")}


def change(chance: random.Random, wanted: Content) -> WriteBatch:
    """A random batch, which is also applied to `wanted`."""
    batch = WriteBatch()
    for _ in range(chance.randrange(1, 8)):
        table, key = chance.choice(("one", "two")), b"%d" % chance.randrange(40)
        if chance.random() < 0.3:
            batch.delete(table, key)
            wanted[table].pop(key, None)
        else:
            value = chance.randbytes(chance.randrange(200))
            batch.put(table, key, value)
            wanted[table][key] = value
    return batch


@pytest.mark.parametrize("seed", range(30))
def test_what_was_written_is_there_after_any_stop(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(write_ahead_log, "LOG_BYTES", 4000)
    node, chance = Node(seed), random.Random(seed)
    wanted: Content = {"one": {}, "two": {}}

    async def main() -> None:
        store = node.open()
        store.write(FORMAT)
        for _ in range(12):
            for _ in range(chance.randrange(30)):
                store.write(change(chance, wanted))
                if chance.random() < 0.1:
                    assert content(store) == wanted
            if chance.random() < 0.2:
                store.close()
            node.world.crash("node", power_loss=chance.random() < 0.5)
            node.world.restart("node")
            store = node.open()
            assert content(store) == wanted

    node.world.run(main)


def test_a_commit_that_was_interrupted_is_not_there(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node(1)

    async def main() -> None:
        store = node.open()
        store.write(FORMAT)
        store.write(WriteBatch({"one": {b"a": b"1"}}))
        store.write(WriteBatch({"one": {b"a": b"2", b"b": b"2"}}))
        file = node.world.env("node").disk.open(PATH + SUFFIX, write=True)
        log = node.world.env("node").disk.read_file(PATH + SUFFIX)
        end = log.rindex(b"\\xc4\\x012".decode("unicode_escape").encode("latin-1"))
        file.pwrite([b"x" + bytes(100)], end)  # its sync never ended, so it has no end mark
        file.datasync()
        node.world.restart("node")
        assert content(node.open())["one"] == {b"a": b"1"}

    node.world.run(main)


def test_a_file_that_older_programs_read_has_no_log() -> None:
    node = Node(1)

    async def main() -> None:
        store = node.open()
        store.write(WriteBatch({META: {b"format": b"old"}}))
        store.write(WriteBatch({"one": {b"a": b"1"}}))
        disk = node.world.env("node").disk
        assert not disk.exists(PATH + SUFFIX)
        assert store.get(META, EPOCH_KEY) is None

    node.world.run(main)


def test_another_file_at_the_same_place_does_not_get_the_old_log() -> None:
    node = Node(1)

    async def main() -> None:
        store = node.open()
        store.write(FORMAT)
        store.write(WriteBatch({"one": {b"old": b"1"}}))
        node.world.restart("node")
        disk = node.world.env("node").disk
        disk.unlink(PATH)
        store = node.open()
        store.write(FORMAT)
        assert content(store)["one"] == {}
        store.write(WriteBatch({"one": {b"new": b"1"}}))
        node.world.restart("node")
        assert content(node.open())["one"] == {b"new": b"1"}

    node.world.run(main)


def commit_rows(node: Node, count: int) -> LoggedKeyValue:
    store = node.open()
    store.write(FORMAT)
    for n in range(count):
        store.write(WriteBatch({"one": {b"%d" % n: b"value"}}))
    return store


def refusal(node: Node) -> str:
    node.world.restart("node")
    with pytest.raises(Failure) as refused:
        node.open()
    assert refused.value.code is Code.DISK
    return refused.value.message


@pytest.mark.parametrize("has_end_mark", [True, False], ids=["0.4.0", "0.3.0"])
def test_damage_to_any_byte_of_a_synced_commit_is_refused(
    monkeypatch: pytest.MonkeyPatch, *, has_end_mark: bool
) -> None:
    monkeypatch.setattr(write_ahead_log, "LOG_BYTES", 4000)
    node = Node(1)

    async def main() -> None:
        commit_rows(node, 4)
        disk, media = node.world.env("node").disk, node.world.disk("node")
        log = disk.read_file(PATH + SUFFIX)
        end = log.index(write_ahead_log.END_MAGIC)
        if not has_end_mark:  # then only a later commit proves anything
            disk.open(PATH + SUFFIX, write=True).pwrite([bytes(100)], end)
            end = log.rindex(write_ahead_log.MAGIC)
        for at in range(end):
            media.flip_bit(PATH + SUFFIX, at)
            assert "does not match its checksum" in refusal(node)
            media.flip_bit(PATH + SUFFIX, at)
        assert len(content(node.open())["one"]) == 4  # the refusals have changed nothing

    node.world.run(main)


@pytest.mark.parametrize(
    ("damage", "said"),
    [
        (lambda log: log.pwrite([bytes(1024)], 0), "commit 0 at byte 0"),
        (lambda log: log.pwrite([bytes(512)], 512), "does not match its checksum"),
        (lambda log: log.truncate(1000), "truncated to 1000 bytes"),
    ],
)
def test_a_log_that_has_lost_sectors_is_refused(damage: Callable[[File], None], said: str) -> None:
    node = Node(1)

    async def main() -> None:
        commit_rows(node, 100)
        damage(node.world.env("node").disk.open(PATH + SUFFIX, write=True))
        assert said in refusal(node)

    node.world.run(main)


def test_a_file_that_has_lost_its_last_checkpoint_is_refused() -> None:
    node = Node(1)

    async def main() -> None:
        store = commit_rows(node, 3)
        store.copy_to("/data/older")
        store.write(WriteBatch({"one": {b"a": b"in the lost checkpoint"}}))
        store.copy_to("/data/newer")
        store.write(WriteBatch({"one": {b"b": b"in the log"}}))
        node.world.restart("node").disk.rename("/data/older", PATH)
        assert "lacks earlier commits" in refusal(node)

    node.world.run(main)


def test_commits_from_before_a_replacement_never_come_back() -> None:
    """The other file names the same epoch, and a new commit is as long as the old first one."""
    node = Node(1)

    async def main() -> None:
        store = commit_rows(node, 1)
        store.copy_to("/data/other")
        for key in (b"a", b"b", b"c"):
            store.write(WriteBatch({"two": {key: b"old"}}))
        store.replace_with("/data/other")
        store.write(WriteBatch({"two": {b"a": b"new"}}))
        node.world.restart("node")
        assert content(node.open())["two"] == {b"a": b"new"}

    node.world.run(main)


def test_a_log_that_cannot_be_looked_up_is_not_taken_for_empty() -> None:
    node = Node(1)

    async def main() -> None:
        store = node.open()
        store.write(FORMAT)
        store.write(WriteBatch({"one": {b"key": b"acknowledged"}}))
        node.world.crash("node")
        node.world.disk("node").fail(PATH + SUFFIX, errno.EUCLEAN, "stat")
        with pytest.raises(Failure, match="cannot be read"):
            node.open()
        node.world.disk("node").repair()
        assert node.open().get("one", b"key") == b"acknowledged"

    node.world.run(main)
