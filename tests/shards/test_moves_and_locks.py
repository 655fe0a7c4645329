"""No lock gets two holders because its volume moves."""

from dfs.client import Client
from dfs.client.tree import Tree
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import steps
from dfs.volume_moves.copying import Progress
from dfs.volume_moves.incremental import IncrementalCopy
from dfs.volume_moves.steps import Mover
from master.locks.service import LockService
from tests.shards.moving import before
from tests.shards.rig import Rig, case, refusal
from tests.volumes.rig import outcome, put

FLOCK = Lock(LockKind.WHOLE, owner=1, exclusive=True, pid=41)
FCNTL = Lock(LockKind.RANGE, owner=2, exclusive=False, start=5, end=9, pid=42)


async def take(mount: Client, inode: int, lock: Lock) -> str:
    await mount.attributes(inode)  # a program would have it open
    return await outcome(mount.locking.take(inode, lock, waits=False))


async def with_kept_locks(rig: Rig) -> tuple[Client, int]:
    """Return a mount that decides on a file's locks by itself, and the file."""
    mount, inode = await rig.mount(), await put(rig.client, rig.roots[1], b"job")
    assert await take(mount, inode, FLOCK) == "ok"
    assert mount.locking.drop(inode, FLOCK.kind, FLOCK.owner) is None
    return mount, inode


async def shard_now(rig: Rig) -> int:
    return shard_of((await Tree((await rig.command()).client, ROOT).find(b"/v/1")).inode)


@case((LockService.learn_volume, "if file.delegate and", "if False and"))
async def test_a_move_names_the_holders_and_needs_force(rig: Rig):
    mount, inode = await with_kept_locks(rig)
    elsewhere = await put(rig.client, rig.roots[2], b"other")
    assert [await take(mount, inode, lock) for lock in (FLOCK, FCNTL)] == ["ok", "ok"]
    assert await take(mount, elsewhere, FLOCK) == "ok"
    line = await refusal(steps.move(await rig.command(), b"/v/1", 2))
    assert "/v/1/job is locked by pid 42 of mount and pid 41 of mount" in line
    assert ("--force" in line, await shard_now(rig)) == (True, 1)
    progress = Progress()
    await steps.move(await rig.command(), b"/v/1", 2, progress, force=True)
    assert "is locked by pid 42" in progress.left_open[0]
    await steps.move(await rig.command(), b"/v/1", 0)  # the other volume's lock is no reason
    assert await shard_now(rig) == 0


@case((Mover._locks_left, "if self.ignores_locks:", "if True:"))
async def test_a_lock_that_is_taken_during_the_copying_aborts_the_move(rig: Rig):
    mount, inode = await with_kept_locks(rig)

    async def lock() -> None:
        assert await take(mount, inode, FCNTL) == "ok"

    with before(IncrementalCopy, "update", lock):
        line = await refusal(steps.move(await rig.command(), b"/v/1", 2))
    assert ("locked by pid 42" in line, line.endswith("the move is aborted")) == (True, True)
    assert (await take(mount, inode, FLOCK), await shard_now(rig)) == ("ok", 1)


@case((LockService._decide, "if is_closed and", "if False and"))
async def test_no_lock_is_granted_after_the_last_look(rig: Rig):
    (mount, inode), outcomes = await with_kept_locks(rig), []

    async def lock() -> None:
        await mount.locking.find(inode, FLOCK)  # which must not let it keep the locks again
        outcomes.extend([await take(mount, inode, one) for one in (FLOCK, FCNTL)])

    async def keep() -> None:
        await mount.locking.find(inode, FLOCK)

    with before(IncrementalCopy, "update", keep), before(Mover, "_switch", lock):
        await steps.move(await rig.command(), b"/v/1", 2)
    await lock()
    assert outcomes == ["ENOLCK"] * 4
    new = await Tree(mount, ROOT).find(b"/v/1/job")
    assert await take(mount, new.inode, FLOCK) == "ok"
