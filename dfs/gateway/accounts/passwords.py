"""Hashes and checks passwords with argon2id, two at a time: each takes 64 MiB and a processor."""

import errno
import unicodedata
from collections.abc import Callable

import argon2
import trio

from dfs.errors import os_failure
from dfs.runtime import Env

AT_ONCE, WAITING_MAX = 2, 64
SALT_BYTES = 16
SHORTEST, LONGEST = 10, 1000
RULE = f"A password has {SHORTEST} to {LONGEST} characters."


def is_acceptable(password: str) -> bool:
    """Whether somebody may choose this password."""
    return SHORTEST <= len(password) <= LONGEST


class Passwords:
    """The hashing of one process. Raises Failure(EBUSY) if too many wait."""

    def __init__(self, env: Env) -> None:
        self._env, self._turns = env, trio.Semaphore(AT_ONCE)
        self.hasher = argon2.PasswordHasher()

    async def hash(self, password: str) -> str:
        """Return what is stored for a password."""
        salt = self._env.random.token(SALT_BYTES)
        return await self._in_turn(lambda: self.hasher.hash(_bytes(password), salt=salt))

    async def matches(self, stored: str, password: str) -> bool:
        """Whether this is the password. It takes as long if none is stored."""
        if not stored:
            await self.hash(password)
            return False
        try:
            return await self._in_turn(lambda: self.hasher.verify(stored, _bytes(password)))
        except argon2.exceptions.VerificationError, argon2.exceptions.InvalidHashError:
            return False

    async def _in_turn[T](self, work: Callable[[], T]) -> T:
        if self._turns.statistics().tasks_waiting >= WAITING_MAX:
            raise os_failure(errno.EBUSY, "too many passwords wait to be checked")
        async with self._turns:
            return await self._env.run_blocking(work, "passwords")


def _bytes(password: str) -> bytes:
    """Keyboards differ in how they compose letters with accents."""
    return unicodedata.normalize("NFKC", password).encode(errors="surrogatepass")
