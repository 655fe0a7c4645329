"""Tokens for programs: one document for each, at `tokens/DIGEST`.

A token has 256 random bits. Only its SHA-256 is stored, so neither a dump nor a snapshot has it.
A token that another one has made counts only as long as that does.

A device's token is at `tokens/device-DIGEST`.
"""

import hashlib
from typing import Literal

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env

PREFIX, DEVICE = "dfs_", "device-"
SECRET_BYTES = 32
KEPT_BYTES = 32 << 20  # for the tokens of all devices that can wait at one gateway


class Token(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a token allows. `directory` is an inode, and `expires_ns` a time; 0: no limit.

    `parent` is the digest of the token that has made it. A sync client's token `is_device`.
    """

    uid: int
    name: str = ""
    scope: Literal["read", "write"] = "write"
    directory: int = 0
    created_ns: int = 0
    expires_ns: int = 0
    parent: str = ""
    is_device: bool = False


def digest_of(secret: str) -> str:
    """Return the name under which a secret's document is stored."""
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()


def name_of(digest: str, token: Token) -> str:
    """Return the name of a token's document."""
    return DEVICE + digest if token.is_device else digest


class Tokens:
    """All tokens."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env = env
        self.documents = Documents(env, client, Token, "tokens", kept_bytes=KEPT_BYTES)

    def new_secret(self) -> str:
        return PREFIX + self._env.random.token(SECRET_BYTES).hex()

    async def create(self, token: Token) -> str:
        """Store a token, and return its secret."""
        secret = self.new_secret()
        await self.documents.add(name_of(digest_of(secret), token), token)
        return secret

    async def find(self, secret: str) -> Token | None:
        """Return the token with that secret; None if there is none, or it has ended."""
        digest = digest_of(secret)
        if self.documents.known(DEVICE + digest) is not None:  # a missing name costs more to find
            return await self.by_digest(DEVICE + digest)
        return await self.by_digest(digest) or await self.by_digest(DEVICE + digest)

    async def by_digest(self, digest: str) -> Token | None:
        """Like `find`, by the name of the token's document."""
        line, now_ns = list((await self.line(digest)).values()), self._env.clock.wall_ns()
        return None if any(0 < one.expires_ns <= now_ns for one in line) or not line else line[0]

    async def line(self, digest: str) -> dict[str, Token]:
        """Return a token, the one that has made it, and so on; nothing if one of them is gone."""
        found: dict[str, Token] = {}
        while digest and digest not in found:
            token = await self.documents.read(digest)
            if token is None:
                return {}
            found[digest], digest = token, token.parent
        return found

    async def of(self, uid: int) -> dict[str, Token]:
        """Return a person's tokens by digest, the oldest first. Expired ones are among them.

        Those that were made by a token that is gone are removed.
        """
        own = []
        async for name, token in self.documents.each():
            if token.uid == uid and await self.line(name):
                own.append((name, token))
            elif token.uid == uid:
                await self.documents.remove(name)
        return dict(sorted(own, key=lambda item: item[1].created_ns))
