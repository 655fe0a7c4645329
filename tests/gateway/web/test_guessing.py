"""Guessing from many addresses is slowed down, and those who know the secret still get in."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import cast

import trio

from dfs.files.documents import Documents
from dfs.gateway.accounts import second_factor
from dfs.gateway.accounts.failed_logins import EXPIRY_S, Tables
from dfs.gateway.accounts.login_throttle import Attempts
from dfs.runtime import Clock
from tests.gateway.web.site import ANN, BOB, Answer, Site, on_site
from tests.support.web_login import OTHER, PASSWORD, Browser, with_passwords

Guess = Callable[[Browser], Awaitable[Answer]]
HOME, HOTEL = "127.0.1.1", "127.0.1.2"


def crowd(site: Site, count: int) -> list[Browser]:
    return [Browser(site, address=f"127.0.2.{number}") for number in range(count)]


async def checked(browsers: list[Browser], guess: Guess) -> int:
    """Let each guess once. Returns how many guesses were looked at."""
    statuses = [(await guess(browser)).status for browser in browsers]
    assert set(statuses) <= {403, 429}
    return statuses.count(403)


def test_a_password_is_not_guessed_faster_from_many_addresses(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann = Browser(site, 1, HOME)
        await ann.log_in(ANN)
        for name in ("nobody", "ann"):  # the answers do not tell which of them exists
            tries = [
                await one.post("/login", name=name.title() if at % 2 else name, password="no")
                for at, one in enumerate(crowd(site, 40))
            ]
            assert [answer.status for answer in tries] == [403] * 10 + [429] * 30
        assert (await Browser(site, 0, HOME).log_in(ANN)).status == 303
        assert (await Browser(site, 0, HOTEL).log_in(BOB)).status == 303
        travelling = Browser(site, 0, HOTEL)
        assert (await travelling.log_in(ANN)).status == 429
        travelling.headers = ann.headers
        changed = await travelling.post(
            "/account/password", password=PASSWORD, new=OTHER, again=OTHER
        )
        assert changed.status == 303

    on_site(tmp_path, work)


def test_who_has_the_password_cannot_guess_codes_or_keep_the_owner_out(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        parts, ann, thieves = site.gateways[0].parts, Browser(site, 0, HOME), crowd(site, 8)
        await ann.log_in(ANN)
        await parts.accounts.set(ANN.uid, factor="A" * 32)
        for browser in (*thieves, ann):
            assert (await browser.log_in(ANN)).headers["Location"] == "/login/code"
        assert await checked(thieves, lambda one: one.post("/login/code", code="no")) == 5
        step = parts.env.clock.wall_ns() // second_factor.STEP_NS
        await ann.post("/login/code", code=second_factor.code_at("A" * 32, step))
        assert await ann.is_in()

    on_site(tmp_path, work)


def test_one_who_guesses_keeps_nobody_else_out_of_a_link_or_an_account(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        file, ann = await site.put(ANN, "/ann/a"), await site.user(ANN)
        made = await ann.good("POST", f"files/{file}/share", {"link": {"password": PASSWORD}})
        link = made["shares"][0]["url"].removeprefix("http://localhost")
        for target in (link, "/login"):

            async def guess(one: Browser, password: str = "no", to: str = target) -> Answer:
                return await one.post(to, name="ann", password=password)

            assert await checked(crowd(site, 1) * 8, guess) == 5
            assert (await guess(Browser(site, 0, HOTEL), PASSWORD)).status == 303
            assert await checked(crowd(site, 30), guess) <= 10

    on_site(tmp_path, work)


class Hand:
    """A clock that is set by hand."""

    now_s = 0.0

    def monotonic(self) -> float:
        return self.now_s


def test_those_who_guess_all_the_time_get_few_attempts_and_delay_no_newcomer() -> None:
    clock = Hand()
    attempts, times = Attempts(cast(Clock, clock)), []
    for second in range(3600):
        clock.now_s = second
        for network in range(10):
            attempt = attempts.at("ann", str(network))
            if not attempt.pause_s():
                attempt.count()
                times.append(second)
    assert sum(second >= 1800 for second in times) == 30 * 4
    assert len(times) <= 60 * 8
    assert attempts.at("ann", "0").pause_s() > 0
    assert attempts.at("ann", HOTEL).pause_s() == 0


def test_more_gateways_give_no_more_guesses(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        file, ann = await site.put(ANN, "/ann/a"), await site.user(ANN)
        made = await ann.good("POST", f"files/{file}/share", {"link": {"password": PASSWORD}})
        link = made["shares"][0]["url"].removeprefix("http://localhost")
        for target, name in ((link, ""), ("/login", "ann"), ("/login", "nobody")):

            async def guess(one: Browser, to: str = target, name: str = name) -> Answer:
                return await one.post(to, name=name, password="no")

            assert await checked([Browser(site, at % 2, HOTEL) for at in range(8)], guess) == 5
            many = [Browser(site, at % 2, f"127.0.2.{at}") for at in range(12)]
            assert await checked(many, guess) == 5

        statuses = []

        async def at_once(gateway: int) -> None:
            statuses.append((await Browser(site, gateway, HOME).log_in(BOB, "no")).status)

        async with trio.open_nursery() as nursery:
            for at in range(20):
                nursery.start_soon(at_once, at % 2)
        assert statuses.count(403) == 5
        await site.scene.clock.sleep(2.0)
        assert (await Browser(site, 1, HOME).log_in(BOB)).status == 303

    on_site(tmp_path, work)


def test_stored_counts_outlive_neither_their_time_nor_a_wrong_clock(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        stored = Documents(site.mount.shared.env, site.mount, Tables, "guesses")

        async def shift(by_s: float) -> None:
            def shifted(old: Tables) -> Tables:
                return {
                    name: {key: (count, at_s + by_s) for key, (count, at_s) in table.items()}
                    for name, table in old.items()
                }

            for name in await stored.names():
                await stored.change(name, shifted)

        assert await checked(crowd(site, 1) * 6, lambda one: one.log_in(ANN, "no")) == 5
        await shift(10**6)
        assert (await Browser(site, 1, "127.0.2.0").log_in(ANN)).status == 303
        counts = site.gateways[0].parts.login_checks.counts
        await counts.tidy()
        assert len(await stored.names()) == 2
        await shift(-2 * EXPIRY_S)
        await counts.tidy()
        assert await stored.names() == []

    on_site(tmp_path, work)
