"""A mount whose credential is one user checks root as that user."""

import errno
import os
from types import SimpleNamespace

import trio

from dfs.config import Mount as MountLimits
from dfs.messages.common import Credentials
from dfs.messages.credentials import Credential, Role
from dfs.runtime.real import RealClock, RealEnv
from fuse.callers.killed_callers import OF_PYFUSE3
from fuse.callers.mapped_users import MappedOperations
from fuse.coherence.invalidation import MountedKernel
from fuse.coherence.kernel_cache import KernelCache
from tests.fuse.memory import MemoryClient
from tests.support.fuse_handlers import ROOT, refused, run

ONE_USER = Credential(name="one", number=1, role=Role.VOLUME, user=Credentials(1000, 1000))


class WithoutLeases(MemoryClient):
    shared = SimpleNamespace(sessions=SimpleNamespace(credential=ONE_USER))

    def known_attributes(self, inode):
        return None


def test_attributes_that_are_not_cached_are_fetched_for_the_check():
    async def body(mount):
        _, inode = await mount.create(b"of root")
        cache = KernelCache(RealEnv("test"), MountLimits(), mount.client, MountedKernel())
        operations = MappedOperations(mount.client, {"pid": 1}, cache)
        task = trio.lowlevel.current_task()
        task.name = OF_PYFUSE3  # only its requests can be cancelled
        try:
            assert (await operations.lookup(ROOT, b"of root", mount.ctx)).st_ino == inode
            await refused(errno.EACCES, operations.open(inode, os.O_WRONLY, mount.ctx))
        finally:
            operations.waiting.begin_anew(task)

    run(body, WithoutLeases(RealClock()))
