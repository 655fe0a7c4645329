"""Operations of every kind, on few names and inodes, so that they meet each other."""

import random

from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import (
    AllocateChunks,
    CloneChunks,
    CommitWrite,
    Create,
    CreateSmallFile,
    DropReplicas,
    InheritQuota,
    MakeDirectory,
    MakeLink,
    MakeNode,
    MakeSymlink,
    Operation,
    RemoveDirectory,
    RemoveXattr,
    Rename,
    SetAttributes,
    SetQuota,
    SetXattr,
    TakeRoom,
    Unlink,
)
from dfs.rules.chunk.checksums import checksum

ALICE = Credentials(1000, 1000, (2000,))


def random_operation(choose: random.Random) -> Operation:
    name, other = (b"n%d" % choose.randrange(6) for _ in range(2))
    parent, inode = choose.choice((1, 1, 2, 3)), choose.randrange(1, 30)
    size = choose.randrange(200 * CHUNK_BYTES)
    caller = choose.choice((ROOT, ROOT, ALICE))
    made: list[Operation] = [
        Create(parent, name, 0o644, False, caller),
        CreateSmallFile(parent, name, 0o644, name, checksum(choose.choice((name, other))), caller),
        MakeDirectory(parent, name, 0o777, caller),
        MakeNode(parent, name, 0o10644, 0, caller),
        MakeSymlink(parent, name, b"t", caller),
        MakeLink(inode, parent, name, caller),
        Unlink(parent, name, caller),
        RemoveDirectory(parent, name, caller),
        Rename(parent, name, choose.choice((1, 2)), other, choose.choice((0, 1, 2)), caller),
        SetAttributes(inode, caller, size_bytes=size),
        SetXattr(inode, b"user." + name, name, 0, caller),
        RemoveXattr(inode, b"user." + name, caller),
        CommitWrite(inode, size, caller),
        AllocateChunks(inode, choose.randrange(50), 150, (), ((1, 2, 3),) * 150),
        CloneChunks(
            inode,
            choose.randrange(1, 30),
            choose.randrange(9),
            choose.randrange(9),
            choose.choice((1, 7)),
            size,
            caller,
        ),
        DropReplicas(inode, choose.randrange(50), choose.randrange(50), 1, (1, 3)),
        SetQuota(parent, choose.choice((0, 9)), choose.choice((0, size)), size % 3, caller),
        InheritQuota(parent, 0, 2**62),
        TakeRoom(parent, 1, size // 9, 3, size, back=size % 2 == 0),
    ]
    return choose.choice(made)
