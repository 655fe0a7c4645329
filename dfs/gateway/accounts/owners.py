"""Finds the uid that a search means by an owner: a number, an account, or a user of the machine."""

import re

from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.system_users import Machine
from dfs.rules.search_query import QueryError


async def uid_of(
    owner: str | None, accounts: Accounts | None, machine: Machine | None
) -> int | None:
    """None for no owner. Raises QueryError."""
    if owner is None:
        return None
    if re.fullmatch(r"[0-9]{1,10}", owner):
        return int(owner)
    if accounts is not None and (account := await accounts.by_name(owner)):
        return account.uid
    if machine is not None and (user := await machine.user(owner)):
        return user.uid
    raise QueryError("there is no such owner", "give the name of an account, or a uid")
