"""What a program writes beside or over a singly encrypted file gets its key."""

import errno
import os

from dfs.errors import os_failure
from dfs.messages import common
from dfs.messages.classes import StorageClass
from dfs.messages.operations import RenameFlags, SetClass, Unlink
from dfs.rules.namespace.storage_classes import KEY_SHIFT
from dfs.runtime.real import RealClock
from master.state.packs import storage_classes
from tests.fuse.memory import MemoryClient
from tests.support.fuse_handlers import ROOT, refused, run

SECRET = 1 << KEY_SHIFT


class WithClasses(MemoryClient):
    refuses_classes = False

    def __init__(self, clock):
        super().__init__(clock)
        storage_classes._put(self._tables, StorageClass(SECRET, "secret", 0, key="k"))

    async def perform(self, operation):
        if isinstance(operation, SetClass) and self.refuses_classes:
            raise os_failure(errno.EIO)
        return await super().perform(operation)


async def create_secret(mount, name):
    _, inode = await mount.create(name)
    await mount.client.perform(SetClass(inode, SECRET, common.ROOT))
    return inode


async def class_of(mount, name):
    return (await mount.client.lookup(ROOT, name)).storage_class


def test_swap_files_and_backups_get_the_class_of_their_document():
    async def body(mount):
        await create_secret(mount, b"a.txt")
        derived = [b".a.txt.swp", b".a.txt.un~", b"#a.txt#", b"a.txt~", b"a.txt.~1~", b"a.txt.bak"]
        for name in (*derived, b"b.txt", b"b.txt~", b"c~", b"..~", b"~"):
            await mount.create(name)
            assert await class_of(mount, name) == (SECRET if name in derived else 0), name
        exchange = int(RenameFlags.EXCHANGE)
        await mount.operations.rename(ROOT, b"a.txt", ROOT, b"b.txt", exchange, mount.ctx)
        assert await class_of(mount, b"a.txt") == SECRET

    run(body, WithClasses(RealClock()))


def test_a_save_that_cannot_get_the_class_changes_no_name_and_can_be_repeated():
    async def body(mount):
        operations = mount.operations
        old = await create_secret(mount, b"replaced")
        await create_secret(mount, b"removed")
        await mount.create(b"new")
        await operations.unlink(ROOT, b"removed", mount.ctx)

        mount.client.refuses_classes = True
        await refused(errno.EIO, operations.rename(ROOT, b"new", ROOT, b"replaced", 0, mount.ctx))
        await refused(errno.EIO, mount.create(b"removed"))
        assert (await mount.client.lookup(ROOT, b"replaced")).inode == old

        mount.client.refuses_classes = False
        await operations.rename(ROOT, b"new", ROOT, b"replaced", 0, mount.ctx)
        await mount.create(b"removed", os.O_RDWR | os.O_EXCL)
        assert await class_of(mount, b"replaced") == await class_of(mount, b"removed") == SECRET

    run(body, WithClasses(RealClock()))


def test_only_the_next_file_of_a_name_gets_the_class_that_the_name_had():
    async def body(mount):
        async def rename_to(name):
            await mount.create(b"new")
            await mount.operations.rename(ROOT, b"new", ROOT, name, 0, mount.ctx)

        for name, save in ((b"created", mount.create), (b"renamed", rename_to)):
            await create_secret(mount, name)
            await mount.operations.unlink(ROOT, name, mount.ctx)
            for expected in (SECRET, 0):
                await save(name)
                assert await class_of(mount, name) == expected, name
                await mount.client.perform(Unlink(ROOT, name, common.ROOT))  # by another mount

    run(body, WithClasses(RealClock()))
