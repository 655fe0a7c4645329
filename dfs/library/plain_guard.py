"""Keeps plain names out of encrypted folders, for commands that talk to the cluster (E6).

It goes by the directory that gets the name. So it also holds deep in a copied tree, and behind a
symlink.
"""

import errno

from dfs.client import Client
from dfs.client.tree import Place
from dfs.errors import Code, Failure, quoted
from dfs.remote.crypt.marked_folders import is_encrypted
from dfs.remote.crypt.marks import SCHEME, belongs_in_encrypted
from dfs.rules.namespace.paths import HIDDEN


class PlainGuard:
    """Serves one command, and remembers its directories."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known: dict[int, bool] = {}

    async def admit(self, place: Place) -> None:
        """Raise EPERM for a plain name in an encrypted folder."""
        if belongs_in_encrypted(place.name) or place.name.startswith(HIDDEN):
            return
        if await is_encrypted(self._client, place.parent, self._known):
            text = (
                f"{quoted(place.path)} is in an encrypted folder, which takes no unencrypted files"
            )
            remedy = f"name it as {SCHEME}NAME (`dfs crypt list`)"
            raise Failure(Code.ERRNO, f"{text}: {remedy}", errno=errno.EPERM)

    async def note_made(self, directory: int, parent: int) -> None:
        """A mark that it gets later does not count: the copy of a folder takes all of its names."""
        self._known[directory] = await is_encrypted(self._client, parent, self._known)
