"""Turns what a provider says into an account, and asks it daily whether that still holds.

A refusal suspends the account: its sessions, tokens, S3 keys and shares do nothing until that
provider lets the person log in again. A provider that is away changes nothing. One that gives no
refresh token cannot be asked, so its people have to log in every `UNCHECKED_NS`.
"""

from __future__ import annotations

import logging
import re
import unicodedata
from functools import partial
from typing import NoReturn

from msgspec.structs import replace

from dfs.audit.events import EventSender
from dfs.client import Client, origin
from dfs.errors import Code, Failure, ignoring
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.common.election import Turn
from dfs.gateway.people.management import ENABLED, People
from dfs.gateway.people.open_id import Claims, OpenId, RefusedError, Vouched
from dfs.gateway.people.providers import Identity, Provider, name_of
from dfs.gateway.s3.auth.accounts import follow
from dfs.runtime import Env

log = logging.getLogger(__name__)

DAY_NS = 86_400 * 10**9
UNCHECKED_NS = 14 * DAY_NS
LOOK_S, NAMES_TRIED = 1800.0, 100


def groups_in(claims: Claims, provider: Provider) -> set[str]:
    """The claim may be nested, as `realm_access.roles`."""
    found = claims.get(provider.groups_claim)
    if found is None:
        found = claims
        for part in provider.groups_claim.split("."):
            found = found.get(part) if isinstance(found, dict) else None
    return {one for one in (found if isinstance(found, list) else [found]) if isinstance(one, str)}


class Identities:
    """Logins through providers."""

    def __init__(self, env: Env, client: Client, people: People) -> None:
        self._env, self._people, self._accounts = env, people, people.accounts
        self.providers, self.open_id = people.providers, OpenId(env)
        self._documents = people.providers.identities
        self._events = EventSender(client, "the check of accounts")
        self._turn = Turn.of(env, client, "identities", 2 * LOOK_S)

    async def can_be_checked(self, provider: Provider, vouched: Vouched) -> bool:
        """Whether there is a refresh token. Some providers give one only with a new consent."""
        known = await self._documents.read(name_of(provider, (vouched.claims or {})["sub"]))
        return bool(
            vouched.refresh_token or (known and known.refresh_token and not known.is_refused)
        )

    async def link(self, provider: Provider, subject: str, uid: int) -> None:
        """Bind an identity to an account. Raises RefusedError if another one has it."""
        new = Identity(provider.name, subject, uid, self._env.clock.wall_ns())
        if (
            await self._documents.put(name_of(provider, subject), lambda old: old or new)
        ).uid != uid:
            raise RefusedError("that login belongs to another account here")

    async def log_in(self, provider: Provider, vouched: Vouched) -> Account:
        """Return the person's account. Raises RefusedError."""
        claims = vouched.claims or {}
        name, now_ns = name_of(provider, claims["sub"]), self._env.clock.wall_ns()
        identity = await self._documents.read(name)
        if not _is_admitted(provider, claims):
            if identity is not None:
                await self._suspend(name, identity)
            raise RefusedError("you are in none of the groups that may log in here")
        if identity is None:
            await self.link(provider, claims["sub"], (await self._create(provider, claims)).uid)

        def vouched_for(old: Identity) -> Identity:
            token = vouched.refresh_token or old.refresh_token
            return replace(old, checked_ns=now_ns, refresh_token=token, is_refused=False)

        identity = await self._documents.change(name, vouched_for)
        account = identity and await self._apply(provider, claims, identity.uid)
        if not account or not account.enabled:
            raise RefusedError("your account is disabled here")
        return account

    async def _create(self, provider: Provider, claims: Claims) -> Account:
        people = self._people
        if not provider.creates or people.machine.rules:
            remedy = "link it on your account page, or ask an administrator to link the subject"
            raise RefusedError(f"no account here has that login: {remedy} {claims['sub']}")
        email = claims.get("email") if claims.get("email_verified") is True else None
        wish = str(claims.get("preferred_username") or claims.get("email") or "").partition("@")[0]
        stem = re.sub(r"[^a-z0-9_.-]", "", unicodedata.normalize("NFKD", wish.lower()))
        stem, uid = (
            stem.lstrip("0123456789.-")[:28] or "user",
            await people.registry.new_number(provider.name),
        )
        for name in (stem, *(f"{stem}{number}" for number in range(2, NAMES_TRIED))):
            is_taken = await people.machine.user(name) or await self._accounts.by_name(name)
            for values in (
                () if is_taken else ({"email": email} if isinstance(email, str) else {}, {})
            ):
                with ignoring(Code.CONFIG):  # its home, its name in S3 or its address is taken
                    account = await people.create(name, "user", uid, await people.checked(**values))
                    origin.note("provider", detail=f"{provider.name} has made the account {name}")
                    return account
        raise RefusedError(f"no name like {stem} is free here")

    async def _apply(self, provider: Provider, claims: Claims, uid: int) -> Account | None:
        """Give the account the groups and the role of the claims, and end its suspension."""
        account, theirs = await self._accounts.find(uid), groups_in(claims, provider)
        if account is None:
            return None
        own = (gid for gid in account.groups if gid not in provider.groups.values())
        mapped = (gid for name, gid in provider.groups.items() if name in theirs)
        new = replace(account, groups=tuple(dict.fromkeys((*own, *mapped))))
        if provider.admins and (account.role == "admin") == theirs.isdisjoint(provider.admins):
            new = replace(new, role="user" if account.role == "admin" else "admin")
        if account.is_suspended and not any(one.is_refused for one in await self.providers.of(uid)):
            await self._accounts.documents.change(
                str(uid), lambda old: replace(old, **ENABLED) if old.is_suspended else old
            )
        elif new == account:
            return account
        await self._accounts.set(uid, groups=new.groups, role=new.role)
        text = f"{provider.name} gives {new.name} the role {new.role} and the gids {new.groups}"
        origin.note("provider", detail=text)
        await follow(self._people.keys, self._accounts, uid)
        return await self._accounts.find(uid)

    async def _suspend(self, name: str, identity: Identity) -> None:
        def suspended(old: Account) -> Account:
            return replace(old, enabled=False, is_suspended=True) if old.enabled else old

        await self._accounts.documents.change(str(identity.uid), suspended)
        await follow(self._people.keys, self._accounts, identity.uid)
        await self._documents.change(name, partial(replace, is_refused=True, refresh_token=""))
        text = f"{identity.provider} refuses {await self._accounts.shown(identity.uid)}"
        origin.note("provider", detail=f"{text}: suspended")
        log.info("%s: %s: the account is suspended", self._env.name, text)

    # -- the daily check

    async def run(self) -> NoReturn:
        """Check identities until cancelled."""
        while True:
            await self._env.clock.sleep(self._env.clock.about(LOOK_S))
            try:
                if await self._documents.has_folder() and await self._turn.take():
                    for provider, problem in (await self.check_all(DAY_NS)).items():
                        log.warning("%s: %s cannot be asked: %s", self._env.name, provider, problem)
            except Failure as failure:
                log.info("%s: identities are checked later: %s", self._env.name, failure.message)

    async def check_all(self, older_ns: int = 0) -> dict[str, str]:
        """Check those that are due. Returns the problems by provider."""
        if (own := self._events.origin_of("")) is None:
            return await self._check_all(older_ns)
        with origin.working_for(own):
            problems = await self._check_all(older_ns)
        await self._events.send(own)
        return problems

    async def _check_all(self, older_ns: int) -> dict[str, str]:
        problems, failures = dict[str, str](), dict[str, int]()
        async for name, identity in self._documents.each():
            provider = await self.providers.documents.read(identity.provider)
            is_due = identity.checked_ns + older_ns <= self._env.clock.wall_ns()
            if (
                provider
                and is_due
                and not identity.is_refused
                and failures.get(provider.name, 0) < 10
            ):
                try:
                    await self._check(provider, name, identity)
                    failures[provider.name] = 0
                except RefusedError:
                    now = await self._documents.read(name)
                    if now and now.checked_ns == identity.checked_ns:  # else it has just logged in
                        await self._suspend(name, identity)
                except Failure as failure:
                    problems[provider.name] = failure.message
                    failures[provider.name] = failures.get(provider.name, 0) + 1
        return problems

    async def _check(self, provider: Provider, name: str, identity: Identity) -> None:
        now_ns = self._env.clock.wall_ns()
        if not identity.refresh_token:
            if now_ns > identity.checked_ns + UNCHECKED_NS:
                await self.open_id.discover(provider)  # or the person could not log in again
                raise RefusedError("the last login is too long ago")
            return
        tokens = await self.open_id.refresh(provider, identity.refresh_token)
        if token := tokens.get("refresh_token"):
            await self._documents.change(name, partial(replace, refresh_token=str(token)))
        claims = await self.open_id.claims_after(provider, tokens, identity.subject)
        if claims is not None:
            if not _is_admitted(provider, claims):
                raise RefusedError("it is in none of the required groups")
            await self._apply(provider, claims, identity.uid)
        await self._documents.change(name, partial(replace, checked_ns=now_ns))


def _is_admitted(provider: Provider, claims: Claims) -> bool:
    return not provider.required or not groups_in(claims, provider).isdisjoint(provider.required)
