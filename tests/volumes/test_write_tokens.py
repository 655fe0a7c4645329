"""Write tokens expire, and are renewed only for what a credential may still write."""

from chunkserver.access.token_checks import TokenChecker
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.restore import Restore
from dfs.messages import operations as ops
from dfs.messages.chunks import CutChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import GetChunks
from dfs.rules.chunk import tokens
from master.credentials.tokens import TokenIssuer
from tests.volumes.rig import LARGE, Rig, case, discard, get, outcome

BRIEF = ((tokens, "WRITE_S", 6),)


@case((TokenChecker._check_change, "self.now_ns) <= 0", "0) <= 0"), constants=BRIEF)
async def test_a_token_expires_and_is_not_renewed_without_the_permission(rig: Rig):
    client = await rig.honest(rig.theirs, root_squash=True)
    [chunk] = (await client.cluster_call(GetChunks(rig.secret, 0, 1))).chunks
    await rig.client.perform(ops.SetAttributes(rig.secret, ROOT, mode=0o644))
    await rig.clock.sleep(8)
    first, *others = (replica.address for replica in chunk.replicas)
    cut = CutChunk(chunk.handle, chunk.version, 1, 0, tuple(others), session=7, token=chunk.token)
    assert await outcome(client.shared.pool.call(first, cut, timeout_s=5)) == "STALE_VERSION"
    [chunk] = (await client.cluster_call(GetChunks(rig.secret, 0, 1))).chunks
    assert tokens.is_read_only(chunk.token)


@case((ChunkWriter._needs_token, "if writes and", "if False and"), constants=BRIEF)
async def test_a_writer_renews_its_tokens_in_time(rig: Rig):
    client = await rig.honest(rig.theirs)
    client.shared.hard = True  # as a mount, whose small writes fan out
    file = await client.open_file(rig.secret, ROOT, write=True)
    for offset, pause_s in enumerate((*[1] * 9, 9, 0)):
        await file.write(offset, b"x")
        await file.sync()
        await rig.clock.sleep(pause_s)
    await file.close()
    assert client.shared.meter.failed_writes == 0
    assert await get(rig.client, b"/theirs/secret") == b"x" * 11 + LARGE[11:]


@case((TokenIssuer._is_own_chunk, " or present.shared", ""))
async def test_a_repeated_operation_gets_no_write_token_for_a_version(rig: Rig):
    raw, client = await rig.raw(rig.theirs), await rig.honest(rig.theirs)
    allocation = ops.AllocateChunks(rig.secret, 0, 1)
    for _ in range(2):
        [chunk] = (await raw.submit(allocation, sequence=1)).chunks
        assert not tokens.is_read_only(chunk.token)
    await discard(rig.client, rig.theirs, b"secret")
    await Restore(client, ROOT).path(b"/secret")
    [chunk] = (await raw.submit(allocation, sequence=1)).chunks
    assert tokens.is_read_only(chunk.token)
