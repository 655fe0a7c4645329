"""Passwords, and a client that logs in to the web gateway and keeps its cookie."""

from urllib.parse import urlencode

import argon2

from dfs.gateway.accounts.accounts import Account
from tests.gateway.web.site import ANN, BOB, GUEST, Answer, Site, User

PASSWORD, OTHER = "correct horse", "battery stäple"


class Browser(User):
    """Keeps the cookie, and asks as our own pages do."""

    def __init__(self, site: Site, gateway: int = 0, address: str = "127.0.0.1") -> None:
        super().__init__(site.gateways[gateway], {"sec-fetch-site": "same-origin"}, address)

    async def post(self, target: str, **fields: str) -> Answer:
        answer = await self.ask("POST", target, urlencode(fields).encode())
        if "Set-Cookie" in answer.headers:
            self.headers["cookie"] = "other=1; " + answer.headers["Set-Cookie"].partition(";")[0]
        return answer

    async def log_in(self, account: Account, password: str = PASSWORD) -> Answer:
        return await self.post("/login", name=account.name, password=password)

    async def is_in(self) -> bool:
        return (await self.ask("GET", "me")).status == 200


async def with_passwords(site: Site) -> None:
    for gateway in site.gateways:  # the same algorithm, at a cost that suits a test
        gateway.parts.passwords.hasher = argon2.PasswordHasher(1, 8, 1)
    parts = site.gateways[0].parts
    for account in (ANN, BOB, GUEST):
        await parts.accounts.set(account.uid, password=await parts.passwords.hash(PASSWORD))


async def logged_in(site: Site, account: Account, gateway: int = 0) -> Browser:
    browser = Browser(site, gateway)
    assert (await browser.log_in(account)).headers["Location"] == "/"
    return browser
