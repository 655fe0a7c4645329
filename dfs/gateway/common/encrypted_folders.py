"""Recognizes encrypted folders by their mark (`dfs.remote.crypt.marks`). No gateway has a key.

Gateways use this only to spare people mistakes and meaningless results (E6).
"""

import errno

from dfs.client import Client, services
from dfs.errors import ignoring
from dfs.gateway.common.rights import Node
from dfs.messages.common import ROOT
from dfs.remote.crypt.marks import CONFIG_NAME, MARK, belongs_in_encrypted


async def is_marked(client: Client, folder: int) -> bool:
    """Whether it is the top of an encrypted folder."""
    if not services.lacks_xattrs(client, folder):
        with ignoring(errno.ENODATA, errno.ENOENT):
            await client.get_xattr(folder, MARK, ROOT)
            return True
    return False


async def is_plain_in_encrypted(client: Client, folder: Node, name: bytes) -> bool:
    is_ciphertext = name != CONFIG_NAME and belongs_in_encrypted(name)
    if is_ciphertext or not await EncryptedFolders(client).cover(folder):
        return False
    return name != CONFIG_NAME or not await is_marked(client, folder.inode)


class EncryptedFolders:
    """Serves one request, and remembers its folders."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._covered: dict[int, bool] = {}

    async def cover(self, node: Node) -> bool:
        """Whether it is an encrypted folder, or lies in one."""
        is_covered = self._covered.get(node.directory)
        if is_covered is None:
            is_covered = False
            for step in node.ancestry[1:-1]:
                is_covered = is_covered or await is_marked(self._client, step.attributes.inode)
            self._covered[node.directory] = is_covered
        is_candidate = node.is_folder and bool(node.directory)  # the root is never encrypted
        is_candidate = is_candidate and not node.is_away
        return is_covered or (is_candidate and await is_marked(self._client, node.inode))
