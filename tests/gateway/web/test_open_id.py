"""OpenID Connect against a provider on loopback that can be told to lie."""

import re
from html import unescape
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from joserfc.jwk import ECKey, OctKey
from msgspec.structs import replace

from dfs.gateway.accounts.tokens import Token
from dfs.gateway.identity.claims import name_stem, trusted_email
from dfs.gateway.identity.identities import DAY_NS
from dfs.gateway.identity.open_id import Vouched
from dfs.gateway.identity.providers import Provider
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.s3.auth.keys import User as S3User
from tests.gateway.web.site import ANN, BOB, Site, User, on_site
from tests.support.open_id import Idp, add, browser, come_back, cookie, log_in
from tests.support.open_id import idp as idp


def test_each_wrong_token_is_refused_and_keys_rotate(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        await add(site, idp)
        now_s = site.mount.now_ns() // 10**9
        for why, claims in (
            ("issuer", {"iss": "https://other.example"}),
            ("audience", {"aud": "another client"}),
            ("audience", {"aud": ["dfs", "other"], "azp": "other"}),
            ("nonce", {"nonce": "of another login"}),
            ("nonce", {"nonce": None}),
            ("expiry", {"exp": now_s - 100}),
            ("expiry", {"exp": None}),
            ("subject", {"sub": ""}),
        ):
            idp.claims = claims
            answer = await log_in(site, idp)
            assert (answer.status, answer.json["help"]) == (
                403,
                f"Why: the {why} of its token is wrong.",
            )
        idp.claims = {}
        secret = OctKey.import_key(idp.key.as_der(private=False).hex(), {"kid": "1"})
        for idp.signer in (ECKey.generate_key(parameters={"kid": "1"}), secret):
            assert "signature" in (await log_in(site, idp)).json["help"]
        idp.signer = idp.key
        assert (await log_in(site, idp, more="0")).status == 400  # another state
        assert (await log_in(site, idp, more="&iss=https://other.example")).status == 403
        assert len(await site.gateways[0].parts.accounts.all()) == 4

        assert (await log_in(site, idp, "?next=//evil.example")).headers["Location"] == "/"
        idp.key = idp.signer = ECKey.generate_key(parameters={"kid": "2"})
        assert (await log_in(site, idp, "?next=/account")).headers["Location"] == "/account"
        assert len(await site.gateways[0].parts.accounts.all()) == 5

    on_site(tmp_path, work)


def test_a_provider_gives_a_full_name_only_to_an_account_without_one(
    tmp_path: Path, idp: Idp
) -> None:
    async def work(site: Site) -> None:
        accounts = site.gateways[0].parts.accounts
        await add(site, idp)
        for name, shown in (("a\u202e", "li"), ("李明", "李明"), ("Other", "李明")):
            idp.claims = {"preferred_username": "li", "name": name}
            await log_in(site, idp)
            assert await accounts.display_name((await accounts.by_name("li")).uid) == shown

    on_site(tmp_path, work, masters=1)


def test_names_select_no_account_and_groups_need_the_table(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        accounts = site.gateways[0].parts.accounts
        await accounts.set(ANN.uid, email="ann@example.org")
        await add(site, idp, creates=False)
        idp.claims = {
            "preferred_username": "ann",
            "email": "ann@example.org",
            "email_verified": True,
        }
        assert "link the subject 17" in (await log_in(site, idp)).json["help"]
        await add(site, idp, groups={"Design": 2000}, admins=("IT",))
        for theirs, groups, role in (
            (["root", "0", "2000", "admin"], (), "user"),
            (["Design", "IT"], (2000,), "admin"),
            ([], (), "user"),
        ):
            idp.claims["groups"] = theirs
            me = await (await browser(site, idp)).good("GET", "me")
            assert (me["name"], (await accounts.find(me["uid"])).groups, me["role"]) == (
                "ann2",
                groups,
                role,
            )
        idp.claims = {"sub": "18", "preferred_username": "root"}
        me = await (await browser(site, idp)).good("GET", "me")
        assert (me["name"], me["uid"] >= 70_000) == ("root2", True)

    on_site(tmp_path, work)


def test_an_owner_links_his_account_with_his_password(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        parts = site.gateways[0].parts
        await add(site, idp, creates=False)
        await parts.accounts.set(BOB.uid, password=await parts.passwords.hash("long enough"))
        session = f"dfs-local={await parts.sessions.begin(BOB.uid, '', '')}"
        bob = User(site.gateways[0], {"cookie": session, "sec-fetch-site": "same-origin"})
        assert (await bob.ask("POST", "/account/providers/work", b"password=wrong")).status == 403
        page = await bob.ask("POST", "/account/providers/work", b"password=long+enough")
        url = unescape(re.findall(r'href="(http[^"]*)"', page.data.decode())[0])
        assert (await come_back(site, idp, url, cookie(page))).status == 400  # not logged in
        assert (await come_back(site, idp, url, f"{session}; {cookie(page)}")).status == 303
        assert (await (await browser(site, idp)).good("GET", "me"))["name"] == "bob"

    on_site(tmp_path, work)


def test_a_person_who_has_left_loses_all_access_until_the_next_login(
    tmp_path: Path, idp: Idp
) -> None:
    async def work(site: Site) -> None:
        await add(site, idp)
        parts, person = site.gateways[1].parts, await browser(site, idp)
        me = await person.good("GET", "me")
        token = User(
            site.gateways[0],
            {"authorization": f"Bearer {await parts.tokens.create(Token(me['uid']))}"},
        )
        key = await parts.people.keys.create(Key("", me["uid"], me["uid"]), S3User("user"))
        file = await person.good("PUT", f"files/{me['home_folder_id']}/children/a", b"text")
        link = (await person.good("POST", f"files/{file['file_id']}/share", {"link": True}))[
            "shares"
        ][0]["url"]

        async def access() -> list[bool]:
            asked = (person, "me"), (token, "me"), (site.stranger(), urlsplit(link).path)
            found = [(await user.ask("GET", target)).status == 200 for user, target in asked]
            return [*found, await parts.people.keys.find(key) is not None]

        assert await parts.identities.check_all() == {}
        idp.is_away = idp.refuses = True
        assert list(await parts.identities.check_all()) == ["work"]
        assert (await log_in(site, idp)).status == 502
        idp.is_away = False
        await parts.identities.check_all(DAY_NS)  # none is due
        assert await access() == [True] * 4
        async for name, _ in parts.identities.providers.identities.each():
            aged = lambda one: replace(one, checked_ns=one.checked_ns - DAY_NS)  # noqa: E731
            await parts.identities.providers.identities.change(name, aged)
        await parts.identities.check_all(DAY_NS)
        assert await access() == [False] * 4
        idp.refuses = False
        await browser(site, idp)
        assert await access() == [True] * 4
        await parts.people.disable(me["uid"])
        assert (await log_in(site, idp)).status == 403

    on_site(tmp_path, work)


@pytest.mark.parametrize(
    ("login", "email", "name"),
    [
        ("Søren", "", "soren"),
        ("CORP\\ann", "", "ann"),
        ("王芳", "fang@example.org", "fang"),
        ("Иван", "", "ivan"),
        ("4711", "kim@example.org", "kim"),
        ("4711", "", "user4711"),
    ],
)
def test_new_accounts_get_names_that_colleagues_know(login, email, name) -> None:
    assert name_stem({"preferred_username": login, "email": email}) == name


def test_only_addresses_that_people_cannot_choose_are_taken() -> None:
    provider, claims = Provider("work", "", ""), {"email": "a@example.org"}
    assert trusted_email(claims | {"tid": "1"}, provider)
    assert trusted_email(claims | {"email_verified": "true"}, provider)
    assert not trusted_email(claims, provider)
    assert trusted_email(claims | {"email_verified": False}, replace(provider, trusts_email=True))


async def is_enabled_after(site: Site, days: int = 0) -> bool:
    """Let the last confirmation age, and check the provider's only person."""
    parts = site.gateways[0].parts
    documents = parts.identities.providers.identities
    [name] = await documents.names()
    identity = await documents.change(
        name, lambda one: replace(one, checked_ns=one.checked_ns - days * DAY_NS)
    )
    await parts.identities.check_all()
    return (await parts.accounts.find(identity.uid)).enabled


def test_a_due_login_is_no_refusal_for_two_weeks(tmp_path: Path, idp: Idp) -> None:
    def answer(description: str, error: str = "invalid_grant") -> None:
        idp.answers["/token"] = 400, {"error": error, "error_description": description}

    async def work(site: Site) -> None:
        await add(site, idp)
        person = await browser(site, idp)
        for description in ("AADSTS70043: sign-in frequency", "The refresh token expired."):
            answer(description)
            assert await is_enabled_after(site, days=3)
        assert (await person.ask("GET", "me")).status == 200
        assert await is_enabled_after(site, days=2)
        assert (await person.ask("GET", "me")).status == 401
        assert not await is_enabled_after(site, days=7)
        for description in ("AADSTS50057: disabled", "Token has been expired or revoked."):
            idp.answers.clear()
            await browser(site, idp)
            answer("The secret has expired", "invalid_client")
            assert await is_enabled_after(site, days=1)
            answer(description)
            assert not await is_enabled_after(site)

    on_site(tmp_path, work)


def test_a_token_in_doubt_needs_replacing_until_it_works_again(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        await add(site, idp)
        await browser(site, idp)
        identities = site.gateways[0].parts.identities
        provider = await identities.providers.documents.read("work")
        login_without_token = Vouched(claims={"sub": "17"}, refresh_token="")
        expired = {"error": "invalid_grant", "error_description": "The refresh token expired."}
        idp.answers["/token"] = 400, expired
        assert await is_enabled_after(site)
        assert not await identities.can_be_checked(provider, login_without_token)
        idp.answers.clear()
        assert await is_enabled_after(site)
        assert await identities.can_be_checked(provider, login_without_token)

    on_site(tmp_path, work)


def test_userinfo_counts_before_a_token_that_repeats_the_login(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        idp.described = {"userinfo_endpoint": f"{idp.url}/me"}
        idp.claims = whole = {"sub": "17", "name": "Kim", "groups": ["staff"]}
        idp.answers["/me"] = 200, whole
        await add(site, idp)
        await browser(site, idp)
        for required, said in (((), {}), (("staff",), {"name": "Kim"})):
            await add(site, idp, required=required)
            idp.answers["/me"] = 200, {"sub": "17"} | said
            assert not await is_enabled_after(site)
            idp.answers["/me"] = 200, whole  # its directory was only away
            assert await is_enabled_after(site)

    on_site(tmp_path, work)


def test_groups_that_a_token_leaves_out_are_asked_for(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        graph = "/v1.0/me/checkMemberGroups"
        idp.described = {"userinfo_endpoint": f"{idp.url}/oidc/userinfo"}
        idp.claims = {"_claim_names": {"groups": "src1"}}
        idp.answers = {"/oidc/userinfo": (200, {"sub": "17"}), graph: (403, {})}
        await add(site, idp, required=("staff",))
        assert "User.Read" in (await log_in(site, idp)).json["help"]
        idp.answers[graph] = 200, {"value": ["staff"]}
        await browser(site, idp)
        idp.answers[graph] = 403, {}
        assert await is_enabled_after(site)
        idp.answers[graph] = 200, {"value": []}
        assert not await is_enabled_after(site)

    on_site(tmp_path, work)


def test_keycloak_is_asked_for_offline_access_only_second(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        idp.described = {
            "authorization_endpoint": f"{idp.url}/protocol/openid-connect/auth",
            "scopes_supported": ["offline_access"],
        }
        await add(site, idp)
        again = await log_in(site, idp)
        assert "offline_access" not in idp.asked["scope"]
        await come_back(site, idp, again.headers["Location"], cookie(again))
        assert "offline_access" in idp.asked["scope"]
        assert (await log_in(site, idp)).headers["Location"] == "/"

    on_site(tmp_path, work)


def test_a_new_login_confirms_actions_if_the_provider_tells_no_time(
    tmp_path: Path, idp: Idp
) -> None:
    async def work(site: Site) -> None:
        await add(site, idp)
        sessions = site.gateways[0].parts.sessions.documents
        for begin, claims, proven in (
            ("", {}, 0),
            ("?again", {"auth_time": 1}, 0),
            ("?again", {}, 1),
        ):
            idp.claims = claims
            await log_in(site, idp, begin)
            assert sum(bool(one.proven_ns) for one in (await sessions.all()).values()) == proven

    on_site(tmp_path, work)


def test_userinfo_about_another_person_admits_nobody(tmp_path: Path, idp: Idp) -> None:
    async def work(site: Site) -> None:
        idp.described = {"userinfo_endpoint": f"{idp.url}/me"}
        await add(site, idp, required=("staff",))
        idp.answers["/me"] = 200, {"sub": "18", "groups": ["staff"]}
        assert (await log_in(site, idp)).status == 502
        idp.answers["/me"] = 200, {"sub": "17", "groups": ["staff"]}
        assert (await log_in(site, idp)).status == 303

    on_site(tmp_path, work, masters=1)
