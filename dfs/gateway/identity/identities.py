"""Turns what a provider says into an account, and asks it hourly whether that still holds.

A check has one of four results:

- The provider vouches for the person. Groups and role follow, and a suspension ends.
- It refuses. The account is suspended: its sessions, tokens, S3 keys and shares do nothing.
- It does neither, as when it wants a new login or has given no refresh token. After half of
  `UNCHECKED_NS` the sessions end, so that the person logs in. After all of it, that is a refusal.
- It is away, which changes nothing.
"""

import logging
from functools import partial

from msgspec.structs import replace

from dfs.client import Client, origin
from dfs.errors import Code, Failure, ignoring
from dfs.files.audit.events import EventSender
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.common.election import Turn
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.identity.claims import (
    PROFILE,
    Claims,
    group_claim_names,
    groups_in,
    has_too_many_groups,
    name_stem,
    trusted_email,
)
from dfs.gateway.identity.management import ENABLED, People
from dfs.gateway.identity.open_id import SKEW_S, OpenId, RefusedError, UnconfirmedError, Vouched
from dfs.gateway.identity.providers import Identity, Provider, name_of
from dfs.gateway.s3.auth.accounts import follow
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

DAY_NS = 86_400 * 10**9
UNCHECKED_NS = 14 * DAY_NS
CHECKED_FOR_NS = 2400 * 10**9  # Authelia's refresh tokens end after 90 minutes without use
LOOK_S, NAMES_TRIED = 900.0, 100
FAILURES_MAX = 10  # in a row, without a sign of life; then a provider is left alone for this round
_NOT_IN_GROUPS = "you are in none of the groups that may log in here"


class _GoneError(RefusedError):
    """The refresh token still works, so later checks can end the suspension."""


class Identities:
    """Logins through providers."""

    def __init__(self, env: Env, client: Client, people: People) -> None:
        self._env, self._people, self._accounts = env, people, people.accounts
        self.providers, self.open_id = people.providers, OpenId(env)
        self._client = client
        self._documents = people.providers.identities
        self._events = EventSender(client, "the check of accounts")
        self._turn = Turn.of(env, client, "identities", 2 * LOOK_S)
        self.job = Periodic(
            env, "identity-providers", self._check_in_turn, lambda: env.clock.about(LOOK_S)
        )

    async def can_be_checked(self, provider: Provider, vouched: Vouched) -> bool:
        """Whether there is a refresh token. Some providers give one only with a new consent."""
        known = await self._documents.read(name_of(provider, (vouched.claims or {})["sub"]))
        return bool(vouched.refresh_token or (known and _working_token(known)))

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
        groups = None if has_too_many_groups(claims, provider) else groups_in(claims, provider)
        was_admitted = identity and identity.refresh_token and not identity.is_refused
        if groups is None and provider.required and not was_admitted:
            remedy = "an administrator has to add the scope User.Read"
            raise RefusedError(f"you are in too many groups for it to name them: {remedy}")
        if not _is_admitted(provider, groups):
            if identity is not None:
                await self._suspend(name, identity)
            raise RefusedError(_NOT_IN_GROUPS)
        if identity is None:
            await self.link(provider, claims["sub"], (await self._create(provider, claims)).uid)

        def vouched_for(old: Identity) -> Identity:
            token = vouched.refresh_token or _working_token(old)
            new = _confirmed(old, vouched, now_ns)
            return replace(new, refresh_token=token, user_info=vouched.user_info)

        identity = await self._documents.change(name, vouched_for)
        account = identity and await self._apply(provider, groups, identity.uid)
        if not account or not account.enabled:
            raise RefusedError("your account is disabled here")
        if isinstance(claims.get("name"), str) and not await self._accounts.full_names.of(
            account.uid
        ):
            with ignoring(Code.CONFIG):  # it cannot be a full name
                await self._accounts.full_names.set(account.uid, claims["name"])
        if not account.email and (email := trusted_email(claims, provider)):
            with ignoring(Code.CONFIG):  # another account has that address
                return await self._people.change(account, await self._people.checked(email=email))
        return account

    async def uid_for_token(self, provider: Provider, claims: Claims) -> int:
        """Like `log_in`, for a verified ID token that a program presents.

        Such a token can be replayed, and lacks the claims of userinfo. So it changes an account
        only if it is newer than all that is known, and if no hourly check does that.
        """
        name = name_of(provider, claims["sub"])
        identity = await self._documents.read(name)
        if identity is None:
            return (await self.log_in(provider, Vouched(claims, ""))).uid
        groups = _groups_in_token(provider, identity, claims)
        if not _is_admitted(provider, groups):
            raise RefusedError(_NOT_IN_GROUPS)
        if not _working_token(identity):
            if groups is None and provider.required:
                raise RefusedError("the token does not name your groups: log in with a browser")
            if groups is not None and await self._is_news(name, claims):
                return (await self.log_in(provider, Vouched(claims, "", identity.user_info))).uid
        return identity.uid

    async def _is_news(self, name: str, claims: Claims) -> bool:
        """Whether a token was issued after the last change of its identity, and can be stored."""
        issued_s = claims.get("iat")
        if is_mirror(self._client) or not isinstance(issued_s, int | float):
            return False
        return issued_s > await self._documents.written_ns(name) / 1e9 + SKEW_S

    async def _create(self, provider: Provider, claims: Claims) -> Account:
        people = self._people
        if not provider.creates or people.machine.rules:
            remedy = "link it on your account page, or ask an administrator to link the subject"
            raise RefusedError(f"no account here has that login: {remedy} {claims['sub']}")
        stem = name_stem(claims)
        uid = await people.registry.new_number(provider.name)
        for name in (stem, *(f"{stem}{number}" for number in range(2, NAMES_TRIED))):
            if not (await people.machine.user(name) or await self._accounts.by_name(name)):
                with ignoring(Code.CONFIG):  # its home or its name in S3 is taken
                    account = await people.create(name, "user", uid, {})
                    origin.note("provider", detail=f"{provider.name} has made the account {name}")
                    return account
        raise RefusedError(f"no name like {stem} is free here")

    async def _apply(self, provider: Provider, groups: set[str] | None, uid: int) -> Account | None:
        """End the account's suspension, and follow the provider's groups if they are known."""
        account = await self._accounts.find(uid)
        if account is None:
            return None
        new = account if groups is None else _with_groups(account, provider, groups)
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

    async def _suspend(self, name: str, identity: Identity, *, keeps_token: bool = False) -> None:
        def suspended(old: Account) -> Account:
            return replace(old, enabled=False, is_suspended=True) if old.enabled else old

        await self._accounts.documents.change(str(identity.uid), suspended)
        await follow(self._people.keys, self._accounts, identity.uid)
        await self._documents.change(name, partial(replace, is_refused=True))
        if not keeps_token:
            await self._documents.change(name, partial(replace, refresh_token=""))
        text = f"{identity.provider} refuses {await self._accounts.shown(identity.uid)}"
        origin.note("provider", detail=f"{text}: suspended")
        log.info("%s: %s: the account is suspended", self._env.name, text)

    # -- the hourly check

    async def _check_in_turn(self) -> None:
        if await self._documents.has_folder() and await self._turn.take():
            problems = await self.check_all(CHECKED_FOR_NS, is_elected=True)
            for provider, problem in problems.items():
                log.warning("%s: %s cannot be asked: %s", self._env.name, provider, problem)

    async def check_all(self, older_ns: int = 0, *, is_elected: bool = False) -> dict[str, str]:
        """Check those that are due. Returns the problems by provider."""
        if (own := self._events.origin_of("")) is None:
            return await self._check_all(older_ns, is_elected)
        with origin.working_for(own):
            problems = await self._check_all(older_ns, is_elected)
        await self._events.send(own)
        return problems

    async def _check_all(self, older_ns: int, is_elected: bool) -> dict[str, str]:
        problems = dict[str, str]()
        for provider in await self.providers.for_logins():
            if problem := await self._check_people(provider, older_ns, is_elected):
                problems[provider.name] = problem
        return problems

    async def _check_people(self, provider: Provider, older_ns: int, is_elected: bool) -> str:
        """Returns the last problem. Those come last whose checks have failed for longest."""
        known = (await self._documents.all()).items()
        times = {name: one.checked_ns for name, one in known if one.provider == provider.name}
        problem = ""
        failures = 0
        is_alive = False
        for name in sorted(times, key=times.__getitem__, reverse=True):
            if failures >= FAILURES_MAX or (is_elected and not await self._turn.take()):
                break  # two gateways would use up each other's refresh tokens
            identity = await self._documents.read(name)
            if identity is None or (identity.is_refused and not identity.refresh_token):
                continue
            if identity.checked_ns + older_ns > self._env.clock.wall_ns():
                continue
            try:
                is_alive |= await self._check(provider, name, identity)
            except Failure as failure:
                problem = failure.message
                if is_alive:  # some providers answer 500 for a person whom they no longer know
                    await self._note_doubt(name, identity, problem)
                else:
                    failures += 1
        return problem

    async def _check(self, provider: Provider, name: str, identity: Identity) -> bool:
        """Returns whether the provider has vouched. Raises Failure if it is away."""
        try:
            await self._ask(provider, name, identity)
        except UnconfirmedError as error:
            await self._note_doubt(name, identity, error.message)
        except _GoneError:
            if not identity.is_refused and await self._has_not_logged_in(name, identity):
                await self._suspend(name, identity, keeps_token=True)
        except RefusedError:
            if await self._documents.read(name) == identity:  # else there is a newer token
                await self._suspend(name, identity)
        else:
            return True
        return False

    async def _has_not_logged_in(self, name: str, identity: Identity) -> bool:
        present = await self._documents.read(name)
        return present is not None and present.checked_ns == identity.checked_ns

    async def _ask(self, provider: Provider, name: str, identity: Identity) -> None:
        now_ns = self._env.clock.wall_ns()
        if not identity.refresh_token:
            await self.open_id.discover(provider)  # or the person could not log in again
            raise UnconfirmedError("the provider has given no refresh token")
        tokens = await self.open_id.refresh(provider, identity.refresh_token)
        if token := tokens.get("refresh_token"):
            await self._documents.change(name, partial(replace, refresh_token=str(token)))
        vouched = await self.open_id.vouched_after(provider, tokens, identity.subject)
        if _has_lost(PROFILE, identity, vouched):  # Authelia still answers for a deleted person
            raise _GoneError("it knows nothing of the person any more")
        groups = _groups_after(provider, identity, vouched, has_id_token="id_token" in tokens)
        if not _is_admitted(provider, groups):
            raise _GoneError("it is in none of the required groups")
        if groups is None and provider.required:
            raise UnconfirmedError("the provider does not name the groups")
        await self._documents.change(name, lambda old: _confirmed(old, vouched, now_ns))
        await self._apply(provider, groups, identity.uid)

    async def _note_doubt(self, name: str, identity: Identity, doubt: str) -> None:
        if identity.is_refused or not await self._has_not_logged_in(name, identity):
            return
        if not identity.doubt:
            await self._documents.change(name, partial(replace, doubt=doubt))
        unchecked_ns = self._env.clock.wall_ns() - identity.checked_ns
        if await SteadyTime(self._client).has_passed(identity.checked_ns + UNCHECKED_NS):
            await self._suspend(name, identity)
        elif unchecked_ns > UNCHECKED_NS // 2 and not identity.is_logged_out:
            await self._people.registry.sessions.end_all(identity.uid)
            await self._documents.change(name, partial(replace, is_logged_out=True))


def _working_token(identity: Identity) -> str:
    return "" if identity.is_refused or identity.doubt else identity.refresh_token


def _confirmed(identity: Identity, vouched: Vouched, now_ns: int) -> Identity:
    """A claim that userinfo has once given is expected from it until the next login."""
    return replace(
        identity,
        checked_ns=now_ns,
        is_refused=False,
        user_info=tuple(dict.fromkeys((*identity.user_info, *vouched.user_info))),
        doubt="",
        is_logged_out=False,
    )


def _has_lost(names: tuple[str, ...], identity: Identity, vouched: Vouched) -> bool:
    """Whether userinfo has given one of these claims before, and now answers without any."""
    had = any(name in identity.user_info for name in names)
    has = any(name in vouched.user_info for name in names)
    return had and bool(vouched.user_info) and not has


def _groups_after(
    provider: Provider, identity: Identity, vouched: Vouched, *, has_id_token: bool
) -> set[str] | None:
    """Return the groups after a refresh; None if it does not tell. No groups often is no claim."""
    claims = vouched.claims or {}
    names = group_claim_names(provider)
    if has_too_many_groups(claims, provider):
        return None
    if _has_lost(names, identity, vouched):
        return set()
    if has_id_token or any(name in claims for name in names):
        return groups_in(claims, provider)
    return None


def _groups_in_token(provider: Provider, identity: Identity, claims: Claims) -> set[str] | None:
    """Return the groups in an ID token alone; None if the provider names them elsewhere."""
    names = group_claim_names(provider)
    is_in_token = any(name in claims for name in names)
    is_in_user_info = any(name in identity.user_info for name in names)
    if has_too_many_groups(claims, provider) or (is_in_user_info and not is_in_token):
        return None
    return groups_in(claims, provider)


def _with_groups(account: Account, provider: Provider, theirs: set[str]) -> Account:
    own = (gid for gid in account.groups if gid not in provider.groups.values())
    mapped = (gid for name, gid in provider.groups.items() if name in theirs)
    new = replace(account, groups=tuple(dict.fromkeys((*own, *mapped))))
    if provider.admins and (account.role == "admin") == theirs.isdisjoint(provider.admins):
        return replace(new, role="user" if account.role == "admin" else "admin")
    return new


def _is_admitted(provider: Provider, groups: set[str] | None) -> bool:
    """Groups that are not known refuse nobody."""
    return groups is None or not provider.required or not groups.isdisjoint(provider.required)
