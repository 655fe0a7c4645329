"""Mail that waits to be sent, at `outbox/KIND-UID`, and the mail server, at `settings/mail`.

A letter says only what is to be written to whom. So no secret waits here, and asking twice sends
one mail. `dfs.gateway.accounts.mail` writes and sends the letters.
"""

from typing import Literal

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env

Kind = Literal["invitation", "password", "notices"]


class MailServer(msgspec.Struct, frozen=True, omit_defaults=True):
    """`server` is a URL with the scheme smtp, smtps or smtp+plain. Links begin with `url`."""

    server: str
    sender: str
    url: str
    user: str = ""
    password: str = ""


class Letter(msgspec.Struct, frozen=True, omit_defaults=True):
    """It is not sent before `due_ns`. `problem` is why the last attempt has failed."""

    kind: Kind
    uid: int
    created_ns: int
    due_ns: int = 0
    problem: str = ""


class Outbox:
    """The letters of all gateways."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env = env
        self.letters = Documents(env, client, Letter, "outbox")
        self.settings = Documents(env, client, MailServer, "settings")

    async def server(self) -> MailServer | None:
        return await self.settings.read("mail")

    async def add(self, kind: Kind, uid: int) -> bool:
        """Have a letter sent. Returns False if there is no mail server."""
        if await self.server() is None:
            return False
        if await self.letters.read(name := f"{kind}-{uid}") is None:
            await self.letters.add(name, Letter(kind, uid, self._env.clock.wall_ns()))
        return True
