"""Scenes in which a replay meets an erasure, a revoked credential, a promotion, or a key."""

import errno
from contextlib import AsyncExitStack

import trio

from dfs.client import classes
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.credentials import RevokeCredential
from dfs.messages.mirror import Demote, Promote
from dfs.messages.sessions import DropSession
from dfs.rules.namespace.storage_classes import key_of
from tests.erasure.rig import Site, marked
from tests.mirror import sites
from tests.replay import rig
from tests.replay.aftermath import fails
from tests.replay.rig import ANN
from tests.replay.scenes import LARGE, SCENES, Stage, append, failing, scene
from tests.support import sim_credentials
from tests.support.sim_packs import Packs


async def with_credential(s):
    s.top = await sim_credentials.make_volume(s.bob, b"volume")
    await sim_credentials.make_credential(s.cluster, s.bob, "desk", s.top, user=ANN)
    s.node = "desk"
    s.ann = await s.mount("desk", sim_credentials.limited_config(s.cluster, "desk"))


@scene()
async def nothing_comes_back_that_was_erased_meanwhile(s):
    site, marker = Site(s.cluster, s.bob), b"to be forgotten"
    inner = await rig.folder(s.ann, s.top, b"secret folder", ANN)
    secret, other = await s.file(b"secret file", marked(marker)), await s.file(b"other", b"old ")
    await secret.append(marker)
    await other.append(b"ann")
    await rig.put(s.ann, inner, b"secret name", marked(marker), ANN)
    await rig.put(s.ann, s.top, b"taken", b"ann", ANN)
    async with s.away():
        await rig.put(s.bob, s.top, b"taken", b"bob")
        await site.begin(b"/top/secret file", b"/top/secret folder")
        await s.clock.sleep(5.0)
    await fails(secret.read, 0, 1)
    await fails(s.ann.sync_all)
    report = await s.expect({b"other": b"old ann", b"taken": b"bob"}, {b"taken": b"ann"})
    assert "secret" not in report
    await site.finish()
    assert not site.found(marker)


@scene()
async def under_a_credential_only_what_was_erased_is_not_saved_aside(s):
    await with_credential(s)
    removed, secret = await s.file(b"removed"), await s.file(b"secret")
    await removed.append(b"ann")
    await secret.append(b"to be forgotten")
    async with s.away():
        await s.bob.perform(ops.Unlink(s.top, b"removed", ROOT))
        await Site(s.cluster, s.bob).begin(b"/volume/secret", now=False)
        await s.clock.sleep(5.0)
    assert "secret" not in await s.expect({}, {b"removed": b"ann"})


@scene()
async def a_revoked_credential_changes_nothing_and_keeps_nobody_waiting(s):
    await with_credential(s)
    file = await s.file(b"file", b"old ")
    s.cut()
    await file.append(b"ann")
    await s.until_ended()

    async def make():
        with failing(errno.EACCES):
            await rig.folder(s.ann, s.top, b"made", ANN)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(make)
        await s.bob.cluster_call(RevokeCredential("desk"), may_last=True)
        s.world.heal(reset=True)
    await fails(file.append, b"more")
    await s.ann.flush_all()
    await fails(s.ann.sync_all)
    await s.expect({b"file": b"old "})


async def keyed_class(s):
    packs = Packs(s.cluster, s.bob, {})
    packs.put_key("key")
    return (await packs.create("secret", key="key")).number


@scene()
async def a_rescued_copy_has_the_key_of_its_file(s):
    secret, single = await keyed_class(s), await s.file(b"single", LARGE)
    closed, removed = [await rig.folder(s.bob, s.top, name) for name in (b"closed", b"removed")]
    for inode in (closed, removed, single.inode):
        await classes.set_class(s.bob, inode, secret, ROOT)
    for directory in (closed, removed):
        await (await rig.create(s.ann, directory, b"first", ANN)).close()
        await s.ann.perform(ops.Unlink(directory, b"first", ANN))
    await single.sync()
    await single.lease.own()
    await single.write(0, b"ann")
    await rig.put(s.ann, closed, b"in closed", b"ann", ANN)
    await rig.put(s.ann, removed, b"in removed", b"ann", ANN)
    async with s.away():
        await append(s.bob, single.inode, b"bob")
        await s.bob.perform(ops.SetAttributes(closed, ROOT, mode=0o755))
        await s.bob.perform(ops.RemoveDirectory(s.top, b"removed", ROOT))
    saved = {b"single": b"ann" + LARGE[3:] + b"bob", b"in closed": b"ann", b"in removed": b"ann"}
    await s.expect({b"single": LARGE + b"bob"}, saved)
    for path, row in (await rig.rows_below(s.bob, s.top)).items():
        if path.rpartition(b"/")[2] in saved:
            assert key_of(row.storage_class) == key_of(secret), path


@scene()
async def under_a_credential_a_rescued_copy_has_the_key_of_its_file(s):
    await with_credential(s)
    await a_rescued_copy_has_the_key_of_its_file(s)


@scene()
async def a_copy_that_cannot_get_the_key_gets_no_data(s):
    await with_credential(s)
    file = await s.file(b"file", b"old")
    await classes.set_class(s.bob, file.inode, await keyed_class(s), ROOT)
    await file.append(b" secret")
    await s.bob.cluster_call(DropSession(s.ann.session))
    async with s.away():
        await classes.set_class(s.bob, file.inode, 0, ROOT)
    assert "/file: your writes are lost" in await s.expect({b"file": b"old"}, {b"file": b""})


def a_mount_replays_nothing_after_a_promotion(directory):
    """The other site has been the source meanwhile, and has not noted who got locks there."""

    async def switch(both, source, mirror):
        await both.until_current()
        await source.ask(Demote())
        await both.until(lambda: mirror.site.landed.is_last)
        await mirror.ask(Promote())

    async def play(both):
        await both.b.follow()
        async with AsyncExitStack() as stack:
            s = Stage(both.a.cluster, stack, {})
            await s.begin()
            file = await s.file(b"file", b"old ")
            s.cut()
            await file.append(b"ann")
            async with s.away():
                await switch(both, both.a, both.b)
                async with both.b.client() as client:
                    await rig.put(client, s.top, b"theirs", b"bob")
                await switch(both, both.b, both.a)
            await fails(file.append, b"more")
            s.bob = await s.mount("carl")
            s.top = s.bob.root_inode
            placed = {b"top/file": b"old ", b"top/theirs": b"bob"}
            await s.expect(placed, {b"file": b"\0\0\0\0ann"})

    sites.play(directory, play, chunkservers=3)


SCENES["a_mount_replays_nothing_after_a_promotion"] = a_mount_replays_nothing_after_a_promotion
