"""Access keys, the users who have them, and the identity behind a request."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import msgspec

from dfs.client import Client
from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.s3.store.documents import Documents
from dfs.messages.common import Credentials
from dfs.net.http.connection import number_in
from dfs.runtime import Env

NOBODY, NO_UID = 65534, 2**32 - 1
KEY_BYTES, SECRET_BYTES = 10, 30
FORMER_NAMES_MAX = 100
_KEY = re.compile(r"(?!limited-)[A-Za-z0-9][A-Za-z0-9._@+-]{2,127}")
_LONG_KEY = re.compile(r"[A-Za-z0-9]{16,128}")


class Key(msgspec.Struct, omit_defaults=True):
    """One access key. Only root can read the document, which contains the secret."""

    secret: str
    uid: int
    gid: int
    groups: tuple[int, ...] = ()
    created_ns: int = 0
    enabled: bool = True
    suspended: bool = False  # it is disabled only as long as its holder's account is
    times_enabled: int = 0  # after it was disabled; each time ends its temporary keys for good


class User(msgspec.Struct, omit_defaults=True):
    """The name and address that are shown for a user: a copy, if there is an account."""

    name: str
    email: str = ""
    former_names: tuple[str, ...] = ()  # what a policy denies to them stays denied


@dataclass(frozen=True, slots=True)
class Identity:
    """The user on whose behalf a request is carried out. Without an access key it is anonymous.

    For a temporary key, `access_key` is that of its parent. `policies` are the key's limits.
    """

    credentials: Credentials
    access_key: str = ""
    name: str = ""
    policies: tuple[Mapping[str, Any], ...] = field(default=(), hash=False)
    has_self_made_key: bool = False
    temporary_key: str = ""
    session_name: str = ""  # of a temporary key
    former_names: tuple[str, ...] = ()

    @property
    def user_id(self) -> str:
        """As GetCallerIdentity shows it."""
        return canonical_id(self.uid) + (f":{self.session_name}" if self.session_name else "")

    @property
    def is_anonymous(self) -> bool:
        return not self.access_key

    @property
    def uid(self) -> int:
        return self.credentials.uid


ANYBODY = Identity(Credentials(NOBODY, NOBODY))


def canonical_id(uid: int) -> str:
    """The user's id in S3: 64 hexadecimal digits."""
    return f"{uid:064x}"


def uid_of(canonical: str) -> int | None:
    """The uid for a canonical id; None if it is not valid."""
    if not re.fullmatch(r"[0-9a-f]{64}", canonical) or int(canonical, 16) >= 2**32:
        return None
    return int(canonical, 16)


@lru_cache(maxsize=1024)
def _identity(
    access_key: str, uid: int, gid: int, groups: tuple[int, ...], name: str, former: tuple[str, ...]
) -> Identity:
    return Identity(Credentials(uid, gid, groups), access_key, name, former_names=former)


def _renamed(old: User | None, new: User, uid: int) -> User:
    """A user without a name, as after the account's deletion, has no former ones either."""
    if old is None or new.name == _nameless(uid).name:
        return new
    names = dict.fromkeys((*old.former_names, old.name))
    former = tuple(one for one in names if one not in (new.name, _nameless(uid).name))
    return msgspec.structs.replace(new, former_names=former[-FORMER_NAMES_MAX:])


def _nameless(uid: int) -> User:
    return User(f"uid-{uid}")


class Keys:
    """All access keys and users of a cluster.

    With `people = "system"` no command tells of changes. So a gateway passes the `accounts`, and
    asks its machine whenever a key is used.
    """

    def __init__(self, env: Env, client: Client, accounts: Accounts | None = None) -> None:
        self._env, self._accounts = env, accounts
        self.documents = Documents(env, client, Key, "keys")
        self.users = Documents(env, client, User, "users")

    async def create(self, key: Key, user: User | None, access_key: str = "") -> str | None:
        """Create an access key. Returns its name, or None if that is taken.

        An empty secret is replaced by a random one. Without a `user` the holder's name stays as it
        is.
        """
        access_key = access_key or self._env.random.token(KEY_BYTES).hex().upper()
        assert _KEY.fullmatch(access_key), access_key
        key.secret = key.secret or self._env.random.token(SECRET_BYTES).hex()
        if not await self.documents.add(access_key, key):
            return None
        await self.add_user(key.uid, user)
        return access_key

    async def add_user(self, uid: int, user: User | None) -> None:
        """Make a key's holder known. Without a `user` an existing name stays."""
        if user is None:
            await self.users.add(str(uid), _nameless(uid))
        else:
            await self.name(uid, user)

    async def name(self, uid: int, user: User) -> None:
        """Set the name and the address of a user."""
        known = await self.users.read(str(uid))
        if known != _renamed(known, user, uid) and not await self.users.add(str(uid), user):
            await self.users.change(str(uid), lambda old: _renamed(old, user, uid))

    async def current(self, key: Key) -> Key:
        """Return a stored key as the machine's user has it now."""
        account = await self._accounts.find(key.uid) if self._accounts else None
        return key if account is None else following(account, key)

    async def find(self, access_key: str) -> Key | None:
        """The key, or None. A disabled or limited key counts as missing."""
        key = await self.documents.read(access_key) if _KEY.fullmatch(access_key) else None
        return key if key is not None and key.enabled else None

    async def identity(self, access_key: str, key: Key) -> Identity:
        """The identity of the key's holder."""
        user = await self.users.read(str(key.uid)) or _nameless(key.uid)
        if self._accounts and (account := await self._accounts.find(key.uid)):
            user = _renamed(user, User(account.name), key.uid)
        return _identity(access_key, key.uid, key.gid, key.groups, user.name, user.former_names)

    async def name_of(self, uid: int) -> str:
        """The name that is shown for the user."""
        return (await self.users.read(str(uid)) or _nameless(uid)).name

    async def uids_of(self, name: str) -> list[int]:
        """The uids of the users that a name may mean: a uid, canonical id, access key
        or user name."""
        found = [uid_of(name), number_in(name)]
        key = await self.documents.read(name) if is_long_key_name(name) else None
        found.append(None if key is None else key.uid)
        for uid in await self.users.names():
            user = await self.users.read(uid)
            found.append(int(uid) if user is not None and user.name == name else None)
        return sorted({uid for uid in found if uid is not None and uid < NO_UID})

    async def uid_by_email(self, email: str) -> int | None:
        """The uid of the user with that address."""
        for name in await self.users.names():
            user = await self.users.read(name)
            if user is not None and email and user.email.lower() == email.lower():
                return int(name)
        return None


def following(account: Account, key: Key) -> Key:
    """Return the key as the account wants it. One that was disabled by itself stays so."""
    is_wanted = key.enabled or key.suspended
    groups = tuple(sorted({account.gid, *account.groups} - {key.gid}))
    return switched(
        msgspec.structs.replace(key, groups=groups),
        enabled=is_wanted and account.enabled,
        suspended=is_wanted and not account.enabled,
    )


def switched(key: Key, *, enabled: bool, suspended: bool = False) -> Key:
    """The key, enabled or disabled."""
    times = key.times_enabled + (enabled and not key.enabled)
    return msgspec.structs.replace(key, enabled=enabled, suspended=suspended, times_enabled=times)


def is_long_key_name(name: str) -> bool:
    """Only such a key names its user in a policy. A shorter one could be somebody else's name."""
    return _LONG_KEY.fullmatch(name) is not None


def is_key_name(name: str) -> bool:
    """Whether this is a valid name for an access key."""
    return _KEY.fullmatch(name) is not None
