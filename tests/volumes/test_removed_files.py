"""A few seconds after a removal, no credential can change what the trash has of the file."""

from chunkserver.access import ended_writes
from chunkserver.access.ended_writes import EndedWrites
from dfs.client.restore import Restore
from dfs.client.trash import TrashCan
from dfs.messages import operations as ops
from dfs.messages.chunks import CutChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import GetChunks
from dfs.rules.namespace.records import identity_key
from dfs.rules.namespace.tables import SYMLINKS
from master.clients.reaper import Reaper
from master.clients.removed_files import RemovedFiles
from master.state import trash
from master.state.identities import records as identities
from master.state.trash import detached_files
from tests.volumes.rig import LARGE, Rig, case, discard, get, outcome, put

SOON_S = 4


async def chunk_of(client, inode):
    [chunk] = (await client.cluster_call(GetChunks(inode, 0, 1))).chunks
    return chunk


async def assert_refused(client, chunk):
    cut = CutChunk(chunk.handle, chunk.version, 9, 0, (), session=7, token=chunk.token)
    client.shared.pool.close()
    for replica in chunk.replicas:
        call = client.shared.pool.call(replica.address, cut, timeout_s=5)
        assert await outcome(call) == "STALE_VERSION"


@case((Reaper._reap, "ending_writes(due)", "ending_writes(())"))
async def test_the_tokens_of_a_removed_file_end_and_a_restored_one_gets_new_ones(rig: Rig):
    client = await rig.honest(rig.theirs)
    for remover in (rig.client, client):
        chunk = await chunk_of(client, rig.secret)
        await discard(remover, rig.theirs, b"secret")
        await rig.clock.sleep(SOON_S)
        await assert_refused(client, chunk)
        await assert_refused(client, await chunk_of(client, rig.secret))
        await Restore(rig.client, ROOT).path(b"/theirs/secret")
    await put(client, rig.theirs, b"secret", b"new")
    assert await get(rig.client, b"/theirs/secret") == b"new" + LARGE[3:]


@case((Reaper._reap, "protect_open(nursery, still_open)", "protect_open(nursery, ())"))
async def test_writes_to_an_open_removed_file_go_on_and_leave_the_trash_alone(rig: Rig):
    client = await rig.honest(rig.theirs)
    await put(client, rig.theirs, b"small", b"a small file")
    chunk = await chunk_of(client, rig.secret)
    for name, remover in ((b"secret", rig.client), (b"small", client)):
        path = b"/theirs/" + name
        rest = (await get(rig.client, path))[6:]
        file = await client.open_file((await rig.tree.find(path)).inode, ROOT, write=True)
        await file.write(0, b"before")
        await discard(remover, rig.theirs, name)
        await rig.clock.sleep(SOON_S)
        await file.write(0, b"later!")
        await file.sync()
        assert await file.read(0, len(LARGE)) == b"later!" + rest
        await assert_refused(client, chunk)
        await file.close()
        await Restore(rig.client, ROOT).path(path)
        assert await get(rig.client, path) == b"before" + rest
    assert not (await rig.cluster.fsck(rig.client)).findings


@case(masters=3, logs="cannot be confirmed")
async def test_a_busy_writer_of_a_removed_file_loses_nothing_in_a_failover(rig: Rig):
    client = await rig.honest(rig.theirs)
    client.shared.hard = True
    file = await client.open_file(rig.secret, ROOT, write=True)
    reader = await rig.client.open_file(rig.secret, ROOT, write=False)
    await discard(rig.client, rig.theirs, b"secret")
    await rig.fail_over()
    for number in range(30):
        await file.write(len(LARGE) + number, bytes([number]))
        if number % 2:
            await file.sync()
        await rig.clock.sleep(0.2)
    assert not trash.leads_to(rig.tables, rig.secret)
    assert await reader.read(0, 2 * len(LARGE)) == LARGE + bytes(range(30))
    await file.close()
    await reader.close()


@case((RemovedFiles._protect, "_unfrozen_chunks(inodes)", "_unfrozen_chunks(())"))
async def test_keeping_emptied_contents_open_does_not_keep_their_tokens(rig: Rig):
    client, raw = await rig.honest(rig.theirs), await rig.raw(rig.theirs)
    await rig.clock.sleep(5)  # younger contents are not kept
    chunk = await chunk_of(client, rig.secret)
    await raw.submit(ops.SetAttributes(rig.secret, ROOT, size_bytes=0))
    [(_, lost)] = trash.of_name(rig.tables, rig.secret, b"")
    file = await client.open_file(lost.inode, ROOT, write=False)
    await rig.clock.sleep(SOON_S)
    await assert_refused(client, chunk)
    await file.close()


@case(
    (detached_files.detach_file, "key_of(clone,", "key_of(file,"),
    (detached_files.detach_file, "if identity := ", "if identity := None and "),
)
async def test_a_file_that_was_open_comes_back_with_its_links_versions_and_identity(rig: Rig):
    admin, client = rig.client, await rig.honest(rig.theirs)
    await rig.clock.sleep(5)  # younger contents are not kept
    await client.shared.sessions.perform(ops.SetAttributes(rig.secret, ROOT, size_bytes=0))
    await admin.perform(ops.MakeLink(rig.secret, rig.theirs, b"link", ROOT))
    version = identities.Version(rig.secret, 1, rig.theirs).encode()
    identities.index(rig.tables, {SYMLINKS: {identity_key(rig.secret): version}})
    rig.tables.put(SYMLINKS, identity_key(rig.secret), version)
    file = await client.open_file(rig.secret, ROOT, write=True)
    for name in (b"link", b"secret"):
        await discard(admin, rig.theirs, name)
    await rig.clock.sleep(SOON_S)
    await file.close()
    for path in (b"/theirs/secret", b"/theirs/link"):
        await Restore(admin, ROOT).path(path)
    back = await rig.tree.find(b"/theirs/secret")
    assert (back.nlink, identities.holder_of(rig.tables, rig.secret)) == (2, back.inode)
    assert len(await TrashCan(client, ROOT).versions(b"/secret")) == 1


@case(
    (EndedWrites.has_ended, "issued_s < self.present_since_s", "False"),
    logs="chunkserver|its token has ended",
)
async def test_a_server_that_was_away_or_has_restarted_refuses_old_tokens(rig: Rig):
    client, world = await rig.honest(rig.theirs), rig.cluster.world
    chunk = await chunk_of(client, rig.secret)
    other = await client.open_file(await put(client, rig.theirs, b"other", LARGE), ROOT, write=True)
    await other.write(0, b"a")
    await other.sync()
    world.partition("chunkserver-1", "master-1")
    await discard(rig.client, rig.theirs, b"secret")
    while not trash.is_kept(rig.tables, rig.secret):
        await rig.clock.sleep(1)
    world.heal()
    for node in ("chunkserver-2", "chunkserver-3"):
        await rig.cluster.stop(node)
        world.restart(node)
    await rig.clock.sleep(SOON_S)
    await assert_refused(client, chunk)
    await other.write(1, b"b")
    await other.sync()
    await other.close()
    assert client.shared.meter.dropped_replicas == 0


@case(
    (EndedWrites.has_ended, "self._forgotten_s", "0"),
    constants=((ended_writes, "CHUNKS_REMEMBERED", 1),),
)
async def test_a_mass_removal_does_not_revive_tokens(rig: Rig):
    client = await rig.honest(rig.theirs)
    inodes = rig.secret, await put(client, rig.theirs, b"other", LARGE)
    chunks = [await chunk_of(client, inode) for inode in inodes]
    for name in (b"secret", b"other"):
        await discard(client, rig.theirs, name)
    await rig.clock.sleep(SOON_S)
    for chunk in chunks:
        await assert_refused(client, chunk)
