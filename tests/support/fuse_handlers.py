"""Calling the FUSE handlers without a kernel, on a file system in memory."""

import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import cast

import pyfuse3
import pytest
import trio
from pyfuse3 import FileHandleT, FileNameT, FlagT, InodeT, ModeT

from dfs.config import Mount as MountLimits
from dfs.runtime.real import RealClock, RealEnv
from fuse.coherence.kernel_cache import KernelCache
from fuse.handlers.operations import Operations
from tests.fuse.memory import MemoryClient
from tests.support.kernel_cache import Kernel, Sender

ROOT = pyfuse3.ROOT_INODE


@dataclass
class Context:
    """What pyfuse3 tells of a caller; its own class cannot be made from Python."""

    uid: int = 0
    gid: int = 0
    pid: int = 0
    umask: int = 0o022


@dataclass
class Fields:
    """Likewise of what a setattr is to change."""

    update_atime: bool = False
    update_mtime: bool = False
    update_ctime: bool = False
    update_mode: bool = False
    update_uid: bool = False
    update_gid: bool = False
    update_size: bool = False


@dataclass
class Mount:
    """Handlers, and the file system behind them."""

    client: MemoryClient = field(default_factory=lambda: MemoryClient(RealClock()))

    def __post_init__(self) -> None:
        told = KernelCache(RealEnv("test"), MountLimits(), self.client, Kernel(), Sender())
        self.operations = Operations(self.client, {"pid": 1}, told)
        self.ctx = context()

    async def create(self, name: bytes, flags: int = os.O_RDWR) -> tuple[FileHandleT, InodeT]:
        info, entry = await self.operations.create(
            ROOT, FileNameT(name), ModeT(0o644), FlagT(flags), self.ctx
        )
        return info.fh, entry.st_ino

    async def mkdir(self, name: bytes) -> InodeT:
        made = await self.operations.mkdir(ROOT, FileNameT(name), ModeT(0o755), self.ctx)
        return made.st_ino


def context(uid: int = 0, gid: int = 0, pid: int = 0) -> pyfuse3.RequestContext:
    return cast(pyfuse3.RequestContext, Context(uid, gid, pid))


def run(body: Callable[[Mount], Awaitable[None]], client: MemoryClient | None = None) -> None:
    trio.run(body, Mount(client) if client else Mount())


async def refused(number: int, call: Awaitable[object]) -> None:
    with pytest.raises(pyfuse3.FUSEError) as caught:
        await call
    assert caught.value.errno == number


async def change(
    mount: Mount, inode: InodeT, ctx: pyfuse3.RequestContext, **wanted: int
) -> pyfuse3.EntryAttributes:
    """A setattr: `change(..., mode=0o600)`."""
    attr, fields = pyfuse3.EntryAttributes(), Fields()
    for name, value in wanted.items():
        setattr(attr, f"st_{name}", value)
        setattr(fields, "update_" + name.removesuffix("_ns"), True)
    return await mount.operations.setattr(
        inode, attr, cast(pyfuse3.SetattrFields, fields), None, ctx
    )
