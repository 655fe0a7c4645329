"""The locks that WebDAV clients take, and that all calls of the web gateway honour.

A lock lies on a name in a folder, since saving gives a file another inode. The locks of one name
are a document at `locks/FOLDER-DIGEST`. Mounts and S3 do not know them. A change is checked just
before it is made, so one that is under way when a lock is taken may still be made. A lock
counts only while its holder could take it again (`dfs.gateway.web.sharing.holdings`).
"""

import hashlib
from collections.abc import Awaitable, Callable, Container
from functools import partial

import msgspec

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.files.documents import Documents
from dfs.files.user_files import CHANGE
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import spellings
from dfs.gateway.web.errors import WebError
from dfs.messages.common import Credentials
from dfs.rules.namespace.permissions import may
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

LASTS_S = 3600
EACH_MAX, SHARED_MAX = 500, 20  # locks of one person, and on one name
TIDY_S = 600.0


class Lock(msgspec.Struct, frozen=True):
    """`uid` holds it, with the rights of `caller`. `owner` is the client's XML about itself."""

    token: str
    uid: int
    caller: Credentials
    folder: int
    ends_ns: int
    is_exclusive: bool = True
    is_deep: bool = False
    owner: str = ""
    name: bytes = b""  # in `folder`
    access_token: str = ""  # the name of the token with which it was taken


Locks = tuple[Lock, ...]


def key_of(folder: int, name: bytes) -> str:
    """Return a document's name for a name in a folder. All Unicode forms of it get the same."""
    return f"{folder}-{hashlib.sha256(min(spellings(name))).hexdigest()[:32]}"


def _key_in(above: Ancestry, name: bytes) -> str:
    return key_of(above[-1].attributes.inode if above else 0, name)


def _without(void: Container[Lock], locks: Locks) -> Locks:
    return tuple(lock for lock in locks if lock not in void)


class NameLocks:
    """All locks. A name is given by the ancestry of its folder, `above`, which the root lacks."""

    def __init__(
        self,
        env: Env,
        client: Client,
        accounts: Accounts,
        ancestries: AncestryFinder,
        may_hold: Callable[[Lock], Awaitable[bool]] | None = None,
    ) -> None:
        self._may_hold, self._client = may_hold, client
        self._env, self._accounts, self._ancestries = env, accounts, ancestries
        self._documents = Documents(env, client, Locks, "locks")
        self.job = Periodic(env, "locks", self.purge, lambda: env.clock.about(TIDY_S))

    async def view(self) -> Callable[[Ancestry, bytes], list[tuple[int, Lock]]]:
        """Return what finds the locks that cover a name, each with how many levels up it lies.

        The caller checks whether they are in force.
        """
        table, now_ns = await self._documents.all(), self._env.clock.wall_ns()

        def covering(above: Ancestry, name: bytes) -> list[tuple[int, Lock]]:
            if not table:
                return []
            found = [(0, lock) for lock in table.get(_key_in(above, name), ())]
            for depth, step in enumerate(above):
                for lock in table.get(_key_in(above[:depth], step.name), ()):
                    # A lock does not reach into folders that its holder cannot change.
                    if lock.is_deep and may(above[-1].attributes, lock.caller, CHANGE):
                        found.append((len(above) - depth, lock))
            return [one for one in found if one[1].ends_ns > now_ns]

        return covering

    async def covering(self, above: Ancestry, name: bytes) -> list[Lock]:
        found = (await self.view())(above, name)
        return [lock for _, lock in found if await self.is_in_force(lock)]

    async def is_in_force(self, lock: Lock) -> bool:
        if self._may_hold is None:
            return True
        return await unless_away(self._client, lock.folder, partial(self._may_hold, lock), True)

    async def below(self, folder: int) -> list[Lock]:
        """Return the locks on all that is in a folder."""
        found = list[Lock]()
        for lock in await self.living():
            finding = partial(self._ancestries.first, lock.folder or folder)
            path = await unless_away(self._client, lock.folder, finding, instead=())
            found += [lock] * (
                lock.folder != 0 and folder in (one.attributes.inode for one in path)
            )
        return [lock for lock in found if await self.is_in_force(lock)]

    async def require_free(
        self,
        above: Ancestry,
        name: bytes,
        held: Container[tuple[int, str]] = (),
        *,
        comes_or_goes: bool = False,
        tree: int = 0,
    ) -> None:
        """Raise 423 unless a name may be changed by whoever has these uids and tokens.

        `comes_or_goes`: the folder's list changes, too. `tree`: a folder, with all that is in it.
        """
        if not await self._documents.all():
            return
        groups = [await self.covering(above, name)]
        if comes_or_goes and above:
            view = await self.view()
            on_folder = [lock for up, lock in view(above[:-1], above[-1].name) if not up]
            groups.append([lock for lock in on_folder if await self.is_in_force(lock)])
        groups += ([lock] for lock in (await self.below(tree) if tree else ()))
        for locks in groups:
            if locks and not any((lock.uid, lock.token) in held for lock in locks):
                raise await self.refusal(locks[0])

    async def refusal(self, lock: Lock) -> WebError:
        text = f"{await self._accounts.display_name(lock.uid)} has locked it."
        return WebError(423, "locked", text, "Wait until it is closed there, or save a copy.")

    async def take(self, above: Ancestry, name: bytes, lock: Lock, tree: int = 0) -> None:
        """Add a lock. Raises 423 and 409."""
        if sum(one.uid == lock.uid for one in await self.living()) >= EACH_MAX:
            raise WebError(409, "too_many", f"You have {EACH_MAX} locks.", "Close some files.")

        def conflicts(others: list[Lock] | Locks) -> list[Lock]:
            found = (one for one in others if one.token != lock.token)
            return [one for one in found if one.is_exclusive or lock.is_exclusive]

        present = await self._documents.read(_key_in(above, name)) or ()
        void = [one for one in present if not await self.is_in_force(one)]

        def adding(old: Locks) -> Locks:
            old = _without(void, old)
            return old if conflicts(old) or len(old) >= SHARED_MAX else (*old, lock)

        stored = await self.change(above, name, adding)
        # Afterwards, so that of two locks at different levels at least one sees the other.
        others = [*await self.covering(above, name), *(await self.below(tree) if tree else ())]
        if found := conflicts(others) if lock in stored else stored:
            await self.change(above, name, lambda old: tuple(one for one in old if one != lock))
            raise await self.refusal(found[0])

    async def change(self, above: Ancestry, name: bytes, change: Callable[[Locks], Locks]) -> Locks:
        """Change the locks on a name. Those that have ended are dropped."""
        return await self._change(_key_in(above, name), change)

    async def _change(self, key: str, change: Callable[[Locks], Locks]) -> Locks:
        now_ns = self._env.clock.wall_ns()

        def changed(old: Locks | None) -> Locks:
            return change(tuple(one for one in old or () if one.ends_ns > now_ns))

        if await self._documents.read(key) is None and not changed(()):
            return ()
        if not (locks := await self._documents.put(key, changed)):
            await self._documents.remove_if(key, lambda found: not found)
        return locks

    async def living(self) -> list[Lock]:
        table, now_ns = await self._documents.all(), self._env.clock.wall_ns()
        return [lock for locks in table.values() for lock in locks if lock.ends_ns > now_ns]

    async def purge(self) -> None:
        """Remove locks whose time or right has ended, so that no later right revives them."""
        for key, locks in list((await self._documents.all()).items()):
            void = [lock for lock in locks if not await self.is_in_force(lock)]
            if void or all(lock.ends_ns < self._env.clock.wall_ns() for lock in locks):
                await self._change(key, partial(_without, void))
