"""Lets access keys follow their holder's account, where he has one.

The account's name, address and groups are copied to `users/UID` and `keys/KEY` whenever they
change. So a request reads no further document, and gateways of older releases follow, too.
"""

from __future__ import annotations

from msgspec.structs import replace

from dfs.people.accounts import Account
from dfs.s3.keys import Keys, User


async def follow(keys: Keys, account: Account) -> None:
    """Copy what the account says. Nothing is written for somebody who has never had a key."""
    await keys.users.change(str(account.uid), lambda _: User(account.name, account.email))
    for name in await keys.documents.names():
        key = await keys.documents.read(name)
        if key is not None and key.uid == account.uid:
            await keys.documents.change(
                name, lambda old: replace(old, groups=groups_for(account, old.gid))
            )


def groups_for(account: Account, gid: int) -> tuple[int, ...]:
    """Return the further groups of a key with that gid."""
    return tuple(sorted({account.gid, *account.groups} - {gid}))
