"""Takes the files that the cluster has erased out of the local trash.

The gateway is asked about each file that arrives in the trash, and at each review. Its answer has a
mark that changes with every erasure, and only then is it asked about all files again.
"""

from dfs.remote.drive.api import Api
from dfs.remote.drive.state import State
from dfs.remote.drive.trash import Trash


class Erasures:
    def __init__(self, state: State, api: Api, trash: Trash) -> None:
        self._state, self._api, self._trash = state, api, trash
        self._mark: int | None = None  # of the last answer about all files
        self._is_due = True

    def ask_soon(self) -> None:
        self._is_due = True

    async def follow(self) -> None:
        """Have erased files expire. Call this before `Trash.check`. Raises Failure."""
        new = self._trash.ids(only_new=True)
        if not (new or (self._is_due and self._trash.has_files)):
            return
        erased = await self._api.erased(new)
        if erased is not None and erased.mark != self._mark:
            erased = await self._api.erased(self._trash.ids())
        if erased is not None:
            self._trash.expire(erased.ids)
            self._state.has_erased_text |= bool(erased.ids)
            self._mark = erased.mark
        self._is_due = False
