"""Tokens for programs: one document for each, at `tokens/DIGEST`.

A token has 256 random bits. Only its SHA-256 is stored, so neither a dump nor a snapshot has it.
"""

from __future__ import annotations

import hashlib
from typing import Literal

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env

PREFIX = "dfs_"
SECRET_BYTES = 32


class Token(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a token allows. `directory` is an inode, and `expires_ns` a time; 0: no limit."""

    uid: int
    name: str = ""
    scope: Literal["read", "write"] = "write"
    directory: int = 0
    created_ns: int = 0
    expires_ns: int = 0


def digest_of(secret: str) -> str:
    """Return the name under which a secret's document is stored."""
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()


class Tokens:
    """All tokens."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env = env
        self.documents = Documents(env, client, Token, "tokens")

    async def create(self, token: Token) -> str:
        """Store a token, and return its secret."""
        secret = PREFIX + self._env.random.token(SECRET_BYTES).hex()
        await self.documents.add(digest_of(secret), token)
        return secret

    async def find(self, secret: str) -> Token | None:
        """Return the token with that secret; None if there is none, or it has ended."""
        token = await self.documents.read(digest_of(secret))
        if token is None or 0 < token.expires_ns <= self._env.clock.wall_ns():
            return None
        return token

    async def of(self, uid: int) -> dict[str, Token]:
        """Return a person's tokens by digest, the oldest first. Ended ones are among them."""
        his = [(name, token) async for name, token in self.documents.each() if token.uid == uid]
        return dict(sorted(his, key=lambda item: item[1].created_ns))
