"""Logins, sessions, second factors, invitations and tokens open what they are for, and no more."""

import base64
import re
from pathlib import Path
from urllib.parse import urlencode

from msgspec.structs import replace

from dfs.gateway.accounts import second_factor, sessions
from dfs.gateway.web.api.schemas import time_of
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.web_login import OTHER, PASSWORD, Browser, logged_in, with_passwords


def test_a_cookie_counts_only_from_our_pages_and_until_its_session_ends(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, parts = Browser(site), site.gateways[0].parts
        await parts.accounts.add(replace(ANN, uid=0, name="root"))
        await parts.accounts.set(0, password=await parts.passwords.hash(PASSWORD))
        for name, password in (("ann", "no"), ("eve", ""), ("root", PASSWORD), ('"><b>', "x")):
            refused = await ann.post("/login", name=name, password=password)
            assert (refused.status, b"<b>" in refused.data) == (403, False)
        form = urlencode({"name": "ann", "password": PASSWORD}).encode()
        assert (await ann.ask("POST", "/login", form, sec_fetch_site="cross-site")).status == 403
        for wanted in ("//a.test", "/%5Ca.test", "http://a.test", "/%09/a.test", "/a%0D%0Ab:c"):
            assert (await ann.ask("POST", f"/login?next={wanted}", form)).headers["Location"] == "/"
        too_early = await site.stranger().ask("GET", "/login/code?next=/account")
        assert too_early.headers["Location"] == "/login?next=%2Faccount"
        cookie = (await ann.log_in(ANN)).headers["Set-Cookie"]
        assert re.match("__Host-dfs=[^;]+; Secure; HttpOnly; SameSite=Lax; Path=/;", cookie)

        bare = User(site.gateways[1], {"cookie": ann.headers["cookie"]})
        me = await bare.good("GET", "me")
        assert me["home_folder_id"] == (await bare.good("GET", "files?path=/ann"))["file_id"]
        for headers, status in (
            ({}, 403),
            ({"origin": "http://localhost:81"}, 403),
            ({"origin": "http://a.test", "x_forwarded_host": "a.test"}, 403),
            ({"origin": "http://localhost", "sec_fetch_site": "same-site"}, 403),
            ({"origin": "http://localhost"}, 201),
            ({"sec_fetch_site": "same-origin", "authorization": "Bearer wrong"}, 401),
        ):
            assert (await bare.ask("POST", "tokens", {"name": "x"}, **headers)).status == status
        asked = await site.stranger().ask("OPTIONS", "me", access_control_request_method="GET")
        assert asked.headers["Access-Control-Allow-Origin"] == "*"
        assert "Access-Control-Allow-Credentials" not in asked.headers
        for dest, status in (("image", 401), ("document", 200)):
            answer = await bare.ask("GET", "me", sec_fetch_site="cross-site", sec_fetch_dest=dest)
            assert answer.status == status
            assert "Access-Control-Allow-Origin" not in answer.headers
        forged = ann.headers["cookie"].replace(f"={ANN.uid}.", f"={BOB.uid}.")
        for odd in (forged, "__Host-dfs=../people/1001", "__Host-dfs=\udcff\0"):
            assert (await bare.ask("GET", "me", cookie=odd)).status == 401
        assert (await bare.ask("POST", "/logout", sec_fetch_site="cross-site")).status == 403
        await ann.post("/logout")
        assert (await bare.ask("GET", "me")).status == 401

        bob = await logged_in(site, BOB)
        await parts.accounts.set(BOB.uid, enabled=False)
        assert not await bob.is_in()
        await parts.accounts.set(BOB.uid, enabled=True)
        (name,) = await parts.sessions.of(BOB.uid)
        for idle_ns in (sessions.IDLE_NS // 2, sessions.IDLE_NS // 2, sessions.IDLE_NS):
            old = (await parts.sessions.of(BOB.uid))[name]
            older = replace(old, seen_ns=old.seen_ns - idle_ns)
            await parts.sessions.documents.change(name, lambda _, new=older: new)  # type: ignore[misc]
            assert await bob.is_in() == (idle_ns < sessions.IDLE_NS)

    on_site(tmp_path, work)


def test_guessing_is_slowed_down_and_keeps_nobody_out(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        guesser = Browser(site)
        assert [(await guesser.log_in(ANN, "no")).status for _ in range(6)] == [403] * 5 + [429]
        assert (await guesser.log_in(ANN)).headers["Retry-After"] == "1"
        assert await site.gateways[0].parts.login_checks.by_password("ann", PASSWORD, "127.0.0.2")
        await logged_in(site, BOB)
        await site.scene.clock.sleep(1.0)
        await logged_in(site, ANN)
        tries = [await guesser.post("/login", name=f"n{at}", password="x") for at in range(26)]
        assert [answer.status for answer in tries[-2:]] == [403, 429]
        await site.scene.clock.sleep(2.0)
        await logged_in(site, BOB)

    on_site(tmp_path, work)


def test_codes_are_those_of_rfc_6238() -> None:
    secret = base64.b32encode(b"12345678901234567890").decode()
    assert [second_factor.code_at(secret, at // 30) for at in (59, 1111111109)] == [
        "287082",
        "081804",
    ]


def test_with_a_second_factor_neither_password_nor_invitation_is_enough(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, before = await logged_in(site, ANN), await logged_in(site, ANN, 1)
        assert (await ann.post("/account/factor", password="no")).status == 403
        page = (await ann.post("/account/factor", password=PASSWORD)).data.decode()
        (secret,) = re.findall(r"secret=(\w+)", page)
        assert "<svg" in page
        step = site.gateways[0].parts.env.clock.wall_ns() // second_factor.STEP_NS
        wrong = await before.post("/account/factor/confirm", code="é")
        assert (wrong.status, secret.encode() in wrong.data) == (403, False)
        answer = await ann.post("/account/factor/confirm", code=second_factor.code_at(secret, step))
        recovery = re.findall(r"(?:\w{4}-){3}\w{4}", answer.data.decode())
        assert len(recovery) == 10
        assert not await before.is_in()

        for gateway, code in enumerate(
            (second_factor.code_at(secret, step + 1), recovery[0].upper())
        ):
            first, second = Browser(site, gateway), Browser(site, 1 - gateway)
            for browser, is_in in ((first, True), (second, False)):
                assert (await browser.log_in(ANN)).headers["Location"] == "/login/code"
                assert not await browser.is_in()
                await browser.post("/account/factor/remove", password=PASSWORD)  # has no effect
                await browser.post("/login/code", code=code)
                assert await browser.is_in() == is_in
        assert [(await second.post("/login/code", code="")).status for _ in range(5)][-1] == 429
        alone = await Browser(site).post("/login/code", code=recovery[1])
        assert alone.headers["Location"] == "/login"

        link, _ = await site.gateways[0].parts.invitations.make(ANN.uid)
        invited = Browser(site, 1)
        await invited.post(f"/invite/{link}", new=OTHER, again=OTHER)
        assert (await invited.is_in(), await ann.is_in()) == (False, False)
        await site.scene.clock.sleep(2.0)  # the other gateway's wrong codes count here, too
        await invited.post("/login/code", code=recovery[1])
        await invited.post("/account/factor/remove", password=OTHER)
        assert (await ann.log_in(ANN, OTHER)).headers["Location"] == "/"

    on_site(tmp_path, work)


def test_an_invitation_works_once_and_a_new_password_logs_others_out(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        parts, eve = site.gateways[1].parts, Browser(site)
        replaced, link, ended = [(await parts.invitations.make(u.uid))[0] for u in (EVE, EVE, BOB)]
        await parts.accounts.set(BOB.uid, invitation_ends_ns=parts.env.clock.wall_ns())
        for bad in (replaced, ended, "x", link.replace("1003.", "1001."), "9" * 5000 + "."):
            assert (await eve.ask("GET", f"/invite/{bad}")).status == 404
            assert (await eve.post(f"/invite/{bad}", new=OTHER, again=OTHER)).status == 404
        assert b"Welcome, eve" in (await eve.ask("GET", f"/invite/{link}")).data
        for new, again, status in (
            ("short", "short", 400),
            (PASSWORD, OTHER, 400),
            (PASSWORD, PASSWORD, 303),
            (OTHER, OTHER, 404),
        ):
            assert (await eve.post(f"/invite/{link}", new=new, again=again)).status == status
        phone = await logged_in(site, EVE, 1)
        for present, status in (("no", 403), (PASSWORD, 303)):
            answer = await eve.post("/account/password", password=present, new=OTHER, again=OTHER)
            assert answer.status == status
        assert (await eve.is_in(), await phone.is_in()) == (True, False)
        assert (await phone.log_in(EVE)).status == 403
        assert (await phone.log_in(EVE, OTHER.replace("ä", "a\u0308"))).status == 303

    on_site(tmp_path, work)


def test_tokens_and_sessions_are_their_owners_alone(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, bob, guest = [await logged_in(site, one) for one in (ANN, BOB, GUEST)]
        folder, file = await site.folder(ANN, "/ann/in"), await site.put(ANN, "/ann/out")
        now_ns = site.gateways[0].parts.env.clock.wall_ns()
        soon = time_of(now_ns + 20 * 10**9).isoformat()
        for limit in ({"scope": "read"}, {"folder_id": folder}, {"expires_at": soon}):
            made = await ann.good("POST", "tokens", {"name": "<i>", **limit})
            basic = base64.b64encode(f"x:{made['token']}".encode()).decode()
            script = User(site.gateways[1], {"authorization": f"Basic {basic}"})
            answer = await script.ask("GET", f"files/{file}")
            assert answer.status == (404 if "folder_id" in limit else 200)
            assert answer.headers["Access-Control-Allow-Origin"] == "*"
            for method, target in (("POST", "tokens"), ("GET", "tokens"), ("GET", "sessions")):
                assert (await script.ask(method, target, {"name": "more"})).status == 403
        await site.scene.clock.sleep(20.0)
        assert (await script.ask("GET", "me")).status == 401
        for bad, status in (
            ({"folder_id": file}, 409),
            ({"expires_at": soon}, 400),
            ({"expires_at": "9999-12-31T23:59:59-12:00"}, 400),
            ({"scopes": "read"}, 400),
        ):
            assert (await ann.ask("POST", "tokens", {"name": "x", **bad})).status == status
        assert (await bob.ask("POST", "tokens", {"name": "x", "folder_id": folder})).status == 404
        assert (await (await site.user(ANN)).ask("GET", "/account")).status == 303

        page = await ann.post("/account/tokens", name="n", scope="read", folder="/ann/in", days="7")
        assert (b"dfs_" in page.data, b"<i>" in page.data) == (True, False)
        assert (await ann.post("/account/tokens", name="n", folder="/bob/x")).status == 404
        assert (
            b"dfs_"
            not in (await ann.ask("GET", "/account")).data + (await ann.ask("GET", "tokens")).data
        )
        assert (await guest.ask("GET", "/account")).status == 200
        assert (await guest.good("GET", "me"))["home_folder_id"] is None
        assert await guest.good("GET", "people") == {"users": [], "groups": []}
        assert (await bob.good("GET", "people?q=E"))["users"] == [
            {"name": "eve"},
            {"name": "guest"},
        ]
        (session,) = (await ann.good("GET", "sessions"))["sessions"]
        for target in (f"tokens/{made['token_id']}", f"sessions/{session['session_id']}"):
            for other, status in ((bob, 404), (guest, 404), (site.stranger(), 401), (ann, 204)):
                assert (await other.ask("DELETE", target)).status == status
        assert not await ann.is_in()

    on_site(tmp_path, work)
