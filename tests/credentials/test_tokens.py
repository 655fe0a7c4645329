"""Chunkservers give a credential only the chunks for which the leader has given it tokens."""

import pytest
from msgspec.structs import replace

from chunkserver.access.admission import ChunkserverAdmission
from chunkserver.access.token_checks import TokenChecker
from dfs.messages.batched_reads import ChunksUsed, ReadChunks
from dfs.messages.chunks import (
    CheckBlocks,
    ClearBlocks,
    Clearing,
    CutChunk,
    GetDataMap,
    InspectReplica,
    ReadChunk,
    ReadTable,
    ReadTables,
    SyncChunk,
    WriteChunk,
)
from dfs.messages.common import ROOT, Credentials
from dfs.messages.metadata import GetChunks
from dfs.messages.new_chunks import CreateChunks, FirstData
from dfs.messages.operations import AllocateChunks, CloneChunks, CommitWrite, SetAttributes
from dfs.rules.chunk import tokens
from dfs.rules.chunk.checksums import piece_checksums
from master.clients.clones import CloneSealer
from master.state.chunks import file_chunks
from tests.credentials.tenant import fails_with, play, refusal, send
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_credentials import limited_client
from tests.support.sim_snapshots import take

DATA = content(1, 70_000)
JUNK = b"junk"


async def stored(client, name=b"file"):
    """Write a file. Returns its inode and its chunk."""
    inode = await write_file(client, name, DATA, sync=True)
    return inode, (await client.chunk_map(inode, 0, 1)).chunks[0]


def write_of(chunk, session=77):
    chain = tuple(replica.address for replica in chunk.replicas[1:])
    return WriteChunk(
        chunk.handle,
        chunk.version,
        chunk.generation,
        0,
        piece_checksums(JUNK, 0),
        chain,
        create=True,
        session=session,
        token=chunk.token,
    )


def reads_of(chunk):
    handle, version, token = chunk.handle, chunk.version, chunk.token
    read = ReadChunk(handle, version, 0, 10, chunk.recipe, token)
    table = ReadTable(handle, version, chunk.recipe, token)
    return (
        read,
        ReadChunks((read,)),
        table,
        ReadTables((table,)),
        GetDataMap(handle, version, chunk.recipe, token),
    )


def changes_of(chunk):
    handle, version, token, chain = chunk.handle, chunk.version, chunk.token, write_of(chunk).chain
    return (
        write_of(chunk),
        CutChunk(handle, version, 1, 0, chain, session=77, token=token),
        ClearBlocks(handle, version, 0, 0, 1, Clearing.HOLE, chain, session=77, token=token),
        CreateChunks((FirstData(handle, version, 4, piece_checksums(JUNK, 0), token),), chain, 77),
    )


@fails_with(
    (tokens._signed, "(access, chunk, addresses)", "(access, addresses)"),
    (tokens.key_for, "(founding, credential)", "(founding, 0)"),
)
def test_a_token_opens_one_chunk_for_one_credential(tmp_path):
    async def scenario(t):
        _, own = await stored(t.client)
        _, foreign = await stored(t.admin)
        assert not foreign.token
        await t.another("other")
        server = await t.dial(own.replicas[0].address)
        other = await t.dial(own.replicas[0].address, "other")
        for message in reads_of(own):
            await send(server, message)
            await refusal(send(other, message), "token is not valid")
        for message in reads_of(replace(own, recipe=(1, 1))):
            await refusal(send(server, message), "token is not valid")
        for chunk in (foreign, replace(foreign, token=own.token), replace(own, version=2)):
            rest = (
                SyncChunk(chunk.handle, chunk.version, (), chunk.token),
                CheckBlocks(chunk.handle, chunk.version, 0, 1, chunk.token),
                ReadChunks((reads_of(own)[0], reads_of(chunk)[0])),
            )
            for message in (*reads_of(chunk), *changes_of(chunk), *rest):
                await refusal(send(server, message, JUNK), "token is not valid")
        await refusal(send(server, ChunksUsed((foreign.handle,))), "lacks tokens")
        await refusal(send(server, InspectReplica(foreign.handle)), "needs the cluster key")

    play(tmp_path, scenario)


@fails_with(
    (TokenChecker._check_chain, "if not fans_out", "if False"),
    (TokenChecker._check_change, "message.session <= 0", "False"),
)
def test_a_writer_can_neither_choose_servers_nor_pose_as_one(tmp_path):
    async def scenario(t):
        _, chunk = await stored(t.client)
        server = await t.dial(chunk.replicas[0].address)
        for message in (*changes_of(chunk), SyncChunk(chunk.handle, 1, (), chunk.token)):
            elsewhere = replace(message, chain=("master-1:7000",))
            await refusal(send(server, elsewhere, JUNK), "names other servers")
        for message in changes_of(chunk):
            await refusal(send(server, replace(message, session=0), JUNK), "name its session")
        await refusal(send(server, replace(changes_of(chunk)[1], length_bytes=-1)), "no chunk has")
        await send(server, write_of(chunk), JUNK)

    play(tmp_path, scenario)


@pytest.mark.parametrize("rights", [{"read_only": True}, {"user": Credentials(7, 7)}])
def test_who_may_only_read_gets_no_write_token(tmp_path, rights):
    async def scenario(t):
        inode, _ = await stored(t.client)
        await t.another("reader", **rights)
        async with limited_client(t.cluster, "reader") as reader:
            assert await read_file(reader, b"file") == DATA
        (chunk,) = (await send(await t.dial(name="reader"), GetChunks(inode, 0, 1))).chunks
        server = await t.dial(chunk.replicas[0].address, "reader")
        await send(server, reads_of(chunk)[0])
        for message in changes_of(chunk):
            await refusal(send(server, message, JUNK), "allows only reading")
        forged = replace(chunk, token=b"w" + chunk.token[1:])
        await refusal(send(server, write_of(forged), JUNK), "not valid")

    play(tmp_path, scenario)


@fails_with(
    (ChunkserverAdmission.freezing, "request.message.frontier", "0"),
    (ChunkserverAdmission._renew, "answer.frontier", "0"),
)
def test_an_old_token_cannot_change_a_snapshot_even_after_a_restart(tmp_path):
    async def scenario(t):
        _, chunk = await stored(t.client)
        address = chunk.replicas[0].address
        server = await t.dial(address)
        await take(t.admin, b"before")
        for message in changes_of(chunk):
            await refusal(send(server, message, JUNK), "snapshot has frozen")
        t.cluster.world.crash(address.partition(":")[0])
        t.cluster.world.restart(address.partition(":")[0])
        await t.clock.sleep(2)
        await refusal(send(await t.dial(address), write_of(chunk), JUNK), "snapshot has frozen")

    play(tmp_path, scenario)


@fails_with((CloneSealer._is_exposed, "return self", "return False and self"))
def test_an_old_token_cannot_change_a_clone(tmp_path):
    async def scenario(t):
        inode, chunk = await stored(t.client)
        server = await t.dial(chunk.replicas[0].address)
        copy = await write_file(t.admin, b"backup", b"")
        await t.admin.perform(CloneChunks(inode, copy, 0, 0, 1, len(DATA), ROOT))
        await refusal(send(server, write_of(chunk), JUNK), "has version 2 here")
        (chunk,) = (await t.client.chunk_map(inode, 0, 1)).chunks
        await refusal(send(server, write_of(chunk), JUNK), "allows only reading")
        assert await read_file(t.admin, b"backup") == DATA

    play(tmp_path, scenario)


@fails_with((file_chunks._note_written, "chunk and chunk.shared", "False"))
def test_an_old_token_cannot_fill_the_holes_of_a_clone(tmp_path):
    async def scenario(t):
        inode = await write_file(t.client, b"sparse", b"")
        await t.client.perform(SetAttributes(inode, ROOT, size_bytes=len(DATA)))
        (chunk,) = (await t.client.shared.sessions.perform(AllocateChunks(inode, 0, 1))).chunks
        copy = await write_file(t.admin, b"backup", b"")
        await t.admin.perform(CloneChunks(inode, copy, 0, 0, 1, len(DATA), ROOT))
        await send(await t.dial(chunk.replicas[0].address), write_of(chunk), JUNK)
        await t.client.shared.sessions.perform(
            CommitWrite(inode, 4, ROOT, written=(0, chunk.handle))
        )
        assert await read_file(t.admin, b"backup") == bytes(len(DATA))

    play(tmp_path, scenario)
