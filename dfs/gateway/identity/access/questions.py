"""A question about access, and the answers to it."""

import errno
import stat
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from dfs.client import Client
from dfs.client.tree import naming
from dfs.errors import ignoring, os_failure, quoted
from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.accounts.groups import ID_MAX
from dfs.gateway.accounts.registry import refusal
from dfs.gateway.common.ancestors import Ancestry, Step
from dfs.gateway.s3.auth.key_ring import KeyRing, StoredKey
from dfs.gateway.s3.auth.session_tokens import looks_temporary
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.common import Attributes, Credentials
from dfs.net.http.connection import number_in

ANONYMOUS = "anonymous"


class Action(StrEnum):
    READ = "read"
    LIST = "list"
    WRITE = "write"
    DELETE = "delete"


class Verdict(NamedTuple):
    way: str
    is_allowed: bool
    reason: str


class Opening(NamedTuple):
    """Something that is open to strangers. `who` says to which."""

    way: str
    what: str
    who: str
    reason: str


@dataclass(frozen=True, slots=True)
class Asker:
    """Without `credentials` it is anonymous. With a `key`, only that key is meant."""

    credentials: Credentials | None = None
    account: Account | None = None
    key: StoredKey | None = None


@dataclass(frozen=True, slots=True)
class Place:
    """A path: the files on it that exist, and the names that follow them."""

    ancestry: Ancestry
    missing: tuple[bytes, ...]

    @property
    def last(self) -> Attributes:
        return self.ancestry[-1].attributes

    def names_from(self, depth: int) -> list[bytes]:
        return [*(step.name for step in self.ancestry[depth + 1 :]), *self.missing]

    def path_at(self, depth: int) -> bytes:
        return b"/" + b"/".join(step.name for step in self.ancestry[1 : depth + 1])

    @property
    def path(self) -> bytes:
        return b"/" + b"/".join(self.names_from(0))


@dataclass(frozen=True, slots=True)
class Question:
    """`address` and `is_secure` are for the conditions of S3's policies."""

    asker: Asker
    action: Action
    place: Place
    address: str = ""
    is_secure: bool = True


async def asker_named(name: str, accounts: Accounts, ring: KeyRing) -> Asker:
    """An account comes before an access key, and that before another name in S3. Raises Failure."""
    if name == ANONYMOUS:
        return Asker()
    if account := await accounts.by_name(name):
        return Asker(account.credentials, account)
    if stored := await ring.read(name):
        return Asker(Credentials(stored.key.uid, stored.key.gid, stored.key.groups), key=stored)
    uid = 0 if name == "root" else number_in(name)
    uid = next(iter(await ring.keys.uids_of(name)), None) if uid is None else uid
    if uid is None and looks_temporary(name):
        raise refusal("a temporary key has at most the rights of its parent: ask about that")
    if uid is None or uid > ID_MAX:
        raise refusal(f"{name[:80]!r} is no account, uid or access key: name one, or {ANONYMOUS}")
    account = await accounts.find(uid)
    return Asker(account.credentials if account else Credentials(uid, uid), account)


async def place_at(client: Client, path: bytes, action: Action) -> Place:
    """Only a file that is to be read or written may be missing. Raises Failure."""
    names = [name for name in path.split(b"/") if name not in (b"", b".")]
    if b".." in names or b"\0" in path or len(path) >= PATH_MAX_BYTES:
        raise refusal(f"{quoted(path[:200])} cannot be checked: give a whole path, without ..")
    steps = [Step(b"", await client.attributes(client.root_inode))]
    with naming(path):
        with ignoring(errno.ENOENT):
            for name in names:
                steps.append(Step(name, await client.lookup(steps[-1].attributes.inode, name)))
                if stat.S_ISLNK(steps[-1].attributes.mode):
                    raise refusal(f"{quoted(name)} is a symbolic link: give the path of its target")
        place = Place(tuple(steps), tuple(names[len(steps) - 1 :]))
        is_folder = stat.S_ISDIR(place.last.mode) and not place.missing
        if place.missing and action not in (Action.WRITE, Action.READ):
            raise os_failure(errno.ENOENT)
        if action is Action.LIST and not is_folder:
            raise os_failure(errno.ENOTDIR)
    if action is Action.READ and is_folder:
        raise refusal(f"{quoted(path)} is a directory: name a file in it, or ask for `list`")
    if action is Action.DELETE and not names:
        raise refusal("the root cannot be deleted: name a file or directory in it")
    return place
