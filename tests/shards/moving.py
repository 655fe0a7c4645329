"""Helpers for the tests of moves: all that a tree has, and work in the middle of a move."""

import stat
from contextlib import contextmanager

import pytest

from dfs.admin import quota_trees, volumes
from dfs.client import Client, classes
from dfs.client.paging import entries_of
from dfs.client.shards.router import Router
from dfs.errors import Code, Failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.trash import GetKeep, SetKeep
from dfs.rules.namespace import acls, flags
from dfs.volume_moves import leftovers, steps
from dfs.volume_moves.sides import Side
from dfs.volume_moves.steps import Mover
from tests.gateway.s3.simulated import VERSIONED
from tests.shards.gateways import listed, s3_on
from tests.shards.rig import Rig, refusal
from tests.support.scenarios import content
from tests.volumes.rig import get, mkdir, put

LARGE = content(1, 70_000)
ACL = bytes.fromhex(
    "0200000001000700ffffffff02000500e803000004000500ffffffff10000500ffffffff20000000ffffffff"
)


async def fill(rig: Rig, root: int, path: bytes) -> None:
    """Make one of everything."""
    client, perform = rig.client, rig.client.perform
    d, inner = await mkdir(client, root, b"d", 0o750), await mkdir(client, root, b"inner")
    cold = await mkdir(client, root, b"cold")
    await classes.set_class(
        client, cold, await classes.number_of(await client.client_of(root), "cold"), ROOT
    )
    await put(client, cold, b"small")
    large, locked = await put(client, d, b"large", LARGE), await put(client, root, b"locked")
    await put(client, inner, b"\xff\n", b"")
    await perform(ops.SetAttributes(large, ROOT, uid=7, gid=8))
    await perform(ops.SetAttributes(large, ROOT, mode=0o6755, mtime_ns=12345))
    for inode, name in ((large, b"same"), (locked, b"locked too")):
        await perform(ops.MakeLink(inode, inner, name, ROOT))
    sparse = await client.create_file(ops.Create(root, b"sparse", 0o600, True, ROOT))
    await sparse.write(3_000_000, LARGE)
    await sparse.close()
    await client.set_attributes(ops.SetAttributes(sparse.inode, ROOT, size_bytes=9_000_000))
    await perform(ops.MakeSymlink(root, b"link", b"d/large", ROOT))
    await perform(ops.MakeNode(root, b"device", stat.S_IFCHR | 0o600, 259, ROOT))
    for name in (b"user.a", b"trusted.b", b"security.capability"):
        await perform(ops.SetXattr(large, name, b"value", 0, ROOT))
    for inode, name in ((d, acls.ACCESS), (d, acls.DEFAULT), (root, acls.DEFAULT)):
        await perform(ops.SetXattr(inode, name, ACL, 0, ROOT))
    await perform(ops.SetAttributes(locked, ROOT, flags=flags.IMMUTABLE))
    await perform(ops.SetAttributes(d, ROOT, flags=flags.APPEND))
    await client.commit()
    await client.cluster_call(SetKeep(d, 3, ROOT))
    await quota_trees.set_quota(rig, path + b"/inner", None, 1)  # it is exceeded
    await volumes.create(rig, path + b"/nested", size=1 << 30, retained=5)
    await volumes.create(rig, path, size=1 << 32, files=100)


async def everything(rig: Rig, top: bytes) -> dict[bytes, object]:
    """Return what a move has to keep of each name."""
    client, found, first_names = rig.client, {}, {}
    class_names, waiting = classes.Names(client), [(top, await rig.tree.find(top))]
    while waiting:
        path, one = waiting.pop()
        xattrs = await client.list_xattrs(one.inode, ROOT)
        known = [one.mode, one.uid, one.gid, one.nlink, one.rdev, one.mtime_ns, one.flags, one.acl]
        known += [{name: await client.get_xattr(one.inode, name, ROOT) for name in xattrs}]
        known += [one.btime_ns, first_names.setdefault(one.inode, path), await class_names.of(one)]
        if stat.S_ISDIR(one.mode):
            inside = [
                (path + b"/" + e.name, e.attributes) async for e in entries_of(client, one.inode)
            ]
            waiting += sorted(inside, key=lambda entry: entry[0])
            quota, volume = (
                await quota_trees.quota_of(rig, one.inode),
                await volumes.find(client, one.inode),
            )
            known += [quota and (quota.bytes_max, quota.files_max)]
            known += [volume and (volume.is_ready, volume.retained_max, volume.region)]
            known += [(await client.cluster_call(GetKeep(one.inode))).days]
        elif stat.S_ISLNK(one.mode):
            known += [await client.read_link(one.inode)]
        elif stat.S_ISREG(one.mode):
            known += [hash(await get(client, path))]
        found[path] = known
    return found


@contextmanager
def before_hold(work):
    """Do some work after a move's checks, while the source is still writable."""
    copy = Mover.copy

    async def copying(mover: Mover) -> None:
        await work()
        await copy(mover)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Mover, "copy", copying)
        yield


@contextmanager
def after_hold(number: int, work, before=None):
    """Do some work after a move's hold of the source (1), or of the copy (2), and some before."""
    hold, count = Side.hold, 0

    async def holding(*arguments, **options) -> None:
        nonlocal count
        if before and count + 1 == number:
            await before()
        await hold(*arguments, **options)
        if (count := count + 1) == number:
            await work()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Side, "hold", holding)
        yield


@contextmanager
def after_change(number: int, act):
    """Call `act` when the node "command" has had so many changes committed."""
    count = 0

    def counting(method):
        async def call(client: Client, what=None, *more, **options):
            nonlocal count
            answer = await method(client, what, *more, **options)
            is_change = not type(what).__name__.startswith(("Get", "List"))
            if client.shared.env.name == "command" and is_change and (count := count + 1) == number:
                act()
            return answer

        return call

    with pytest.MonkeyPatch.context() as patch:
        for owner, name in (
            (Client, "cluster_call"),
            (Client, "commit_steps"),
            (Router, "commit_steps"),
        ):
            patch.setattr(owner, name, counting(getattr(owner, name)))
        yield


@contextmanager
def before(owner, name: str, work):
    """Do some work before the first call of a function."""
    function = getattr(owner, name)

    async def call(*arguments, **options):
        patch.undo()
        await work()
        return await function(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, call)
        yield


async def fail() -> None:
    raise Failure(Code.UNAVAILABLE, "interrupted")


async def with_versions(rig: Rig):
    """Make /v/1 a bucket with two versions of one key."""
    s3 = await s3_on(rig)
    await s3.parts.buckets.adopt("one", rig.roots[1], 0)
    await s3.do("PUT", "/one?versioning", VERSIONED, user="root")
    for data in (b"old", b"new"):
        await s3.do("PUT", "/one/key", data, user="root")
    return s3


async def count_versions(s3) -> int:
    return len(await listed(s3, "/one?versions&prefix=key", "VersionId"))


async def move_until(rig: Rig, owner, name: str) -> None:
    with before(owner, name, fail):
        await refusal(steps.move(await rig.command(), b"/v/1", 2))


async def interrupt(rig: Rig, shard: int) -> None:
    """Leave a move of /v/1 with a whole copy, as if its command had been killed."""
    with before(Mover, "_must_have_same_buckets", fail), before(leftovers, "release_source", fail):
        await refusal(steps.move(rig, b"/v/1", shard))
