"""The library at a `Rig`, and its refusals of what only S3 may do."""

import errno

import pytest

from dfs.client.tree import Tree
from dfs.errors import ONLY_S3, Failure
from dfs.library.access import Access
from dfs.library.cluster import ClusterBackend
from dfs.messages.common import ROOT

ENCRYPTING = (
    b"<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>"
    b"<SSEAlgorithm>AES256</SSEAlgorithm>"
    b"</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
)


def library(rig):
    """As root, like most commands."""
    client = rig.client
    tree = Tree(client, ROOT)
    return ClusterBackend(Access(client.env, client, tree, ROOT, 0o022, client.shared.config))


async def refuse(*changes):
    for change in changes:
        with pytest.raises(Failure, match=r"/s3/box.*, so ") as refused:
            await change()
        assert (refused.value.errno, refused.value.detail) == (errno.EPERM, ONLY_S3)
