"""A mount that has begun without a master: the kernel has checked nobody against the true root."""

import errno
from typing import cast

import pyfuse3
from pyfuse3 import FileNameT

from tests.support.fuse_handlers import ROOT, Mount, change, context, refused, run

TOKEN = cast(pyfuse3.ReaddirToken, None)  # nothing is answered to those who are refused


def test_nobody_looks_into_a_closed_root_on_the_ground_of_the_stand_in() -> None:
    async def body(mount: Mount) -> None:
        stranger, operations = context(uid=1000), mount.operations
        await mount.mkdir(b"d")
        await change(mount, ROOT, mount.ctx, mode=0o700)
        operations.root.begin_unknown()
        listing = await operations.opendir(ROOT, stranger)  # df(1) does no more
        for _ in range(2):
            await refused(errno.EACCES, operations.lookup(ROOT, FileNameT(b"d"), stranger))
            await refused(errno.EACCES, operations.readdir(listing, 0, TOKEN))
        assert (await operations.lookup(ROOT, FileNameT(b"d"), mount.ctx)).entry_timeout == 0

    run(body)
