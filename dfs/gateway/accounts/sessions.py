"""The logins of browsers: one document for each, at `sessions/UID-DIGEST`.

The cookie is `UID.SECRET`, with 256 random bits of which only the SHA-256 is stored. A session ends
30 days after its last use. One that still lacks its second factor ends after five minutes.
"""

import msgspec
from msgspec.structs import replace

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.gateway.accounts.tokens import SECRET_BYTES, digest_of
from dfs.runtime import Env

IDLE_NS, HALF_NS, RENEW_NS = 30 * 86_400 * 10**9, 300 * 10**9, 3600 * 10**9
EACH_MAX = 50  # sessions of one person; the one that was idle longest is evicted


class LoginSession(msgspec.Struct, frozen=True, omit_defaults=True):
    """One browser. `is_half`: it has shown the password, but not yet the second factor.

    `proven_ns`: when its person last showed the password or a code again, or logged in anew at a
    provider.
    """

    uid: int
    device: str
    address: str
    created_ns: int
    seen_ns: int
    is_half: bool = False
    proven_ns: int = 0


def name_of(cookie: str) -> str:
    """Return the name of a cookie's document."""
    return f"{cookie.partition('.')[0][:10]}-{digest_of(cookie)}"


class Sessions:
    """All sessions."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env = env
        self.documents = Documents(env, client, LoginSession, "sessions")

    async def begin(self, uid: int, device: str, address: str, *, is_half: bool = False) -> str:
        """Store a session, and return its cookie."""
        alike = [name for name, one in (await self.of(uid)).items() if one.is_half == is_half]
        for name in alike[EACH_MAX - 1 :]:
            await self.documents.remove(name)
        cookie = f"{uid}.{self._env.random.token(SECRET_BYTES).hex()}"
        now_ns = self._env.clock.wall_ns()
        session = LoginSession(uid, device, address, now_ns, now_ns, is_half)
        await self.documents.add(name_of(cookie), session)
        return cookie

    async def use(self, name: str) -> LoginSession | None:
        """Return a session, and renew it; None if there is none, or it has ended."""
        session, now_ns = await self.documents.read(name), self._env.clock.wall_ns()
        if session is None or self._has_ended(session):
            return None
        if session.seen_ns > now_ns - RENEW_NS:
            return session
        return await self.documents.change(name, lambda old: replace(old, seen_ns=now_ns))

    async def prove(self, name: str) -> None:
        now_ns = self._env.clock.wall_ns()
        await self.documents.change(name, lambda old: replace(old, proven_ns=now_ns))

    async def of(self, uid: int) -> dict[str, LoginSession]:
        """Return a person's sessions by name, the latest first. Ended ones are removed."""
        found = {}
        async for name, session in self.documents.each(f"{uid}-"):
            if self._has_ended(session):
                await self.documents.remove(name)
            else:
                found[name] = session
        return dict(sorted(found.items(), key=lambda item: -item[1].seen_ns))

    async def end_all(self, uid: int, but: str = "") -> None:
        """End a person's sessions."""
        for name in await self.of(uid):
            if name != but:
                await self.documents.remove(name)

    def _has_ended(self, session: LoginSession) -> bool:
        lasts_ns = HALF_NS if session.is_half else IDLE_NS
        return session.seen_ns + lasts_ns <= self._env.clock.wall_ns()
