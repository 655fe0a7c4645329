"""Providers of OpenID Connect, at `providers/NAME`, and their people, at `identities/DIGEST`.

An identity binds an issuer and a subject to an account. No name and no address ever selects one.
"""

import hashlib

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env


class Provider(msgspec.Struct, frozen=True, omit_defaults=True):
    """A provider, and what its groups mean here. A group that is not named means nothing.

    `groups` leads from its names to gids. Members of `admins` get that role, and others lose it.
    If there are `required` groups, a person has to be in one. It `creates` missing accounts.
    If it `trusts_email`, addresses count that it does not call verified. One may be `for_programs`,
    without a login, and have `keys`: a key set as JSON, which replaces its own.
    """

    name: str
    issuer: str
    client_id: str
    secret: str = ""
    label: str = ""
    scopes: str = "openid profile email"
    groups_claim: str = "groups"
    groups: dict[str, int] = {}
    admins: tuple[str, ...] = ()
    required: tuple[str, ...] = ()
    creates: bool = False
    trusts_email: bool = False
    for_programs: bool = False
    keys: str = ""


class Identity(msgspec.Struct, frozen=True, omit_defaults=True):
    """It was last vouched for at `checked_ns`. If `is_refused`, the account is suspended.

    `user_info` names the claims that the userinfo endpoint has given then. `doubt` says why the
    last check could not confirm the person. `is_logged_out`: its sessions were ended for that.
    """

    provider: str
    subject: str
    uid: int
    checked_ns: int = 0
    refresh_token: str = ""
    is_refused: bool = False
    user_info: tuple[str, ...] = ()
    doubt: str = ""
    is_logged_out: bool = False


def name_of(provider: Provider, subject: str) -> str:
    """Return the name of an identity's document."""
    return hashlib.sha256(msgspec.json.encode((provider.issuer, subject))).hexdigest()


class Providers:
    """All providers and identities."""

    def __init__(self, env: Env, client: Client) -> None:
        self.documents = Documents(env, client, Provider, "providers")
        self.identities = Documents(env, client, Identity, "identities")

    async def for_logins(self) -> list[Provider]:
        return [one for one in (await self.documents.all()).values() if not one.for_programs]

    async def of(self, uid: int) -> list[Identity]:
        return [one async for _, one in self.identities.each() if one.uid == uid]

    async def unlink(self, *, uid: int | None = None, provider: str | None = None) -> int:
        """Remove the identities of an account, of a provider, or of both. Returns how many."""
        count = 0
        async for name, one in self.identities.each():
            if uid in (None, one.uid) and provider in (None, one.provider):
                count += await self.identities.remove(name)
        return count
