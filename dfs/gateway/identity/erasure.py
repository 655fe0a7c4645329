"""Finds the person and the home that `dfs erase --user` means. The leader erases them."""

import re

from dfs.gateway.accounts.registry import Registry, home_names, refusal
from dfs.gateway.identity.handover import deleted_with_homes
from dfs.messages.erasure import Person

_BY_NUMBER = re.compile(r"uid-([0-9]{1,10})")


async def to_erase(registry: Registry, name: str) -> tuple[Person, bytes]:
    """Return the person who has or had that name, and their home or b"". Raises Failure."""
    accounts, uid = registry.accounts, await _uid_of(registry, name)
    account = await accounts.find(uid)
    names = [account.name if account else "", await accounts.full_names.of(uid)]
    names += (former.name for former in await accounts.former_names(uid))
    left = (one.home for one in await deleted_with_homes(registry) if one.uid == uid)
    home = account.home if account else next(left, "")
    own = home_names(home) if home else []
    for other in await accounts.all():
        if own and other.uid != uid and other.home and home_names(other.home)[: len(own)] == own:
            text = f"the home of {other.name} is at or below {home}"
            raise refusal(f"{text}: first give one of them another home, with `dfs user set`")
    path = b"/" + b"/".join(own) if own else b""
    return Person(uid, tuple(dict.fromkeys(filter(None, names)))), path


async def _uid_of(registry: Registry, name: str) -> int:
    accounts = registry.accounts
    if number := _BY_NUMBER.fullmatch(name):
        uids = [int(number[1])]
        if not await accounts.find(uids[0]) and not await accounts.former_names(uids[0]):
            uids = []
    else:
        present = await accounts.by_name(name)
        uids = [present.uid] if present else []
        uids += await accounts.deleted_called(name)
    if not uids:
        raise refusal(f"no account has or had the name {name!r}: see `dfs user list`")
    if len(uids) > 1:
        choices = " or ".join(f"--user uid-{uid}" for uid in uids)
        raise refusal(f"several accounts have had the name {name}: give {choices}")
    return uids[0]
