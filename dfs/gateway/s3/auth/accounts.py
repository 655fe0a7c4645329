"""Lets access keys follow their holder's account, if there is one.

The account is authoritative. Its name and address are copied to `users/UID`, and its groups and
whether it is enabled to `keys/KEY`. So all gateways follow at once, and a request reads no further
document.

Whoever changes an account or enables a key calls `follow` afterwards.
"""

import errno
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from dfs.errors import os_failure
from dfs.files.documents import ATTEMPTS, BUSY
from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.s3.auth.keys import Key, Keys, User, following


async def follow(keys: Keys, accounts: Accounts, uid: int) -> None:
    """Copy what the uid's account says, if there is one.

    Another command may change the account meanwhile. Then the copy is made again.
    """
    copied = None
    for _ in range(ATTEMPTS):
        account = await accounts.find(uid)
        if account == copied:
            return
        await (release(keys, uid) if account is None else _copy(keys, account))
        copied = account
    raise os_failure(errno.EBUSY, BUSY)


async def release(keys: Keys, uid: int) -> None:
    """Disable the keys of an account that is deleted, and free its name and address."""
    await _change_keys(keys, uid, lambda key: replace(key, enabled=False, suspended=False))
    await _name(keys, uid, User(f"uid-{uid}"))


async def withdraw(keys: Keys, before: Account, after: Account) -> None:
    """Take from the keys what their account has just lost: its role, or a key's own group."""
    left = {*before.groups} - {after.gid, *after.groups}
    is_demoted = after.role == "guest" and before.role != "guest"

    def reduced(key: Key) -> Key:
        key = replace(key, gid=after.gid) if key.gid in left else key
        return replace(key, enabled=False, suspended=False) if is_demoted else key

    if left or is_demoted:
        await _change_keys(keys, after.uid, reduced)


async def _copy(keys: Keys, account: Account) -> None:
    await _change_keys(keys, account.uid, partial(following, account))
    await _name(keys, account.uid, User(account.name, account.email))


async def _name(keys: Keys, uid: int, user: User) -> None:
    """Copy name and address for a uid that has had a key.

    Policies and grants find users by these. They must not reach somebody who only has an account.
    """
    if await keys.users.read(str(uid)) is not None:
        await keys.name(uid, user)


async def _change_keys(keys: Keys, uid: int, change: Callable[[Key], Key]) -> None:
    for name in await keys.documents.names():
        key = await keys.documents.read(name)
        if key is not None and key.uid == uid and change(key) != key:
            await keys.documents.change(name, change)
