"""The S3 keys that people get by themselves: on their page, by REST, and for an ID token."""

import re

import trio
from joserfc import jwt
from joserfc.jwk import ECKey

from dfs.files.records.upkeep import Records
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.identity.web_identities import CACHED_S, REFETCH_S, WebIdentities
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.web.api import s3_keys
from tests.gateway.web.site import ANN, BOB, GUEST, Site, on_site
from tests.support.open_id import Idp, add, browser
from tests.support.open_id import idp as idp
from tests.support.s3_keys import DENIED, OK, Holder, outcome, policy_of, set_clock_ahead, statement
from tests.support.web_login import logged_in, with_passwords

ENDED, WEB = "InvalidAccessKeyId", "AssumeRoleWithWebIdentity"


def s3_of(site: Site) -> Gateway:
    env, client = site.mount.env, site.mount
    return Gateway(env, client, verify_token=WebIdentities(env, client, Machine(env)))


def test_a_person_makes_and_removes_a_key_on_the_page(tmp_path):
    async def work(site: Site) -> None:
        await with_passwords(site)
        bob = await logged_in(site, BOB)
        form = {"label": "<b>backup", "access": "write", "buckets": "one, two", "days": "7"}
        refused = await bob.post("/account/s3-keys", **form, policy="{</textarea>")
        assert refused.status == 400
        assert b"line 1, column 2" in refused.data
        assert b"{&lt;/textarea&gt;" in refused.data
        page = (await bob.post("/account/s3-keys", **form)).data.decode()
        key = Holder(s3_of(site), *re.findall('class="secret">(.*?)<', page))
        assert await (await key.assume()).tries("PUT", "/two") == DENIED
        await key.gateway.parts.key_ring.set_self_made_buckets(allowed=True)
        assert [await key.tries("PUT", name) for name in ("/two", "/three")] == [OK, DENIED]
        await key.gateway.parts.key_ring.set_self_made_buckets(allowed=False)
        assert [await key.tries("PUT", name) for name in ("/two", "/one")] == [OK, DENIED]
        page = (await bob.ask("GET", "/account")).data.decode()
        assert "&lt;b&gt;backup" in page
        assert key.secret not in page
        await bob.post(f"/account/s3-keys/{key.access_key}/end")
        assert await key.tries("GET", "/") == ENDED

    on_site(tmp_path, work)


def test_nobody_gets_a_key_that_is_stronger_than_the_login(tmp_path, monkeypatch):
    async def work(site: Site) -> None:
        wanted, people = {"label": "job"}, site.gateways[0].parts.people
        for weak in (
            await site.user(GUEST),
            await site.user(ANN, scope="read"),
            await site.user(ANN, directory=1),
            await site.user(ANN, expires_ns=2**62),
            await site.user(ANN, is_device=True),
        ):
            assert (await weak.ask("POST", "s3-keys", wanted)).status == 403
        ann, bob = await site.user(ANN), await site.user(BOB)
        for wrong in (
            {"expires_at": "1970-01-01T00:00:00Z"},
            {"expires_at": "9999-01-01T00:00:00Z"},
            {"buckets": ["*"]},
            {"policy": {}},
            {"policy": ""},
            {"readonly": True},
        ):
            assert (await bob.ask("POST", "s3-keys", wanted | wrong)).status == 400, wrong
        made = await bob.good("POST", "s3-keys", wanted)
        assert (await bob.good("GET", "s3-keys"))["keys"] == [made | {"secret_key": None}]
        assert (await ann.good("GET", "s3-keys"))["keys"] == []
        assert (await ann.ask("DELETE", f"s3-keys/{made['access_key']}")).status == 404
        monkeypatch.setattr(s3_keys, "KEYS_MAX", 1)
        assert (await bob.ask("POST", "s3-keys", wanted)).status == 409
        await people.own_keys.turn(on=False)
        assert (await ann.ask("POST", "s3-keys", wanted)).status == 403

        parent = Holder(s3_of(site), made["access_key"], made["secret_key"])
        key = await parent.assume()
        await people.disable(BOB.uid)
        assert await key.tries("GET", "/") == ENDED
        await people.change(BOB, {"enabled": True})
        assert await key.tries("GET", "/") == "InvalidToken"
        key = await parent.assume()
        assert await key.tries("GET", "/") == OK
        await bob.good("DELETE", f"tokens/{made['made_by']}")
        assert await key.tries("GET", "/") == ENDED

    on_site(tmp_path, work)


def test_a_self_made_key_does_not_reach_a_bucket_in_a_private_home(tmp_path):
    async def work(site: Site) -> None:
        s3, keys = s3_of(site), []
        for person in (ANN, BOB):
            folder = await site.folder(person, f"{person.home}/backups")
            await site.put(person, f"{person.home}/backups/k")
            await s3.parts.buckets.adopt(person.name, int(folder), person.uid)
            made = await (await site.user(person)).good("POST", "s3-keys", {"label": "job"})
            keys.append(Holder(s3, made["access_key"], made["secret_key"]))
        assert [await key.tries("GET", "/ann/k") for key in keys] == [OK, DENIED]
        assert await keys[1].tries("PUT", "/bob/k", b"", {"x-amz-copy-source": "ann/k"}) == DENIED

    on_site(tmp_path, work)


class Program:
    """It has ID tokens, and no key."""

    def __init__(self, site: Site, provider: Idp) -> None:
        self.holder, self._idp = Holder(s3_of(site)), provider

    def token(self, head=(), **claims: object) -> str:
        now_s, signer = int(self.holder.now_s), self._idp.signer
        usual = {"iss": self._idp.url, "aud": "dfs", "sub": "17", "iat": now_s, "exp": now_s + 600}
        return jwt.encode(dict(head, alg="ES256", kid=signer.kid), usual | claims, signer)

    async def tries(self, token: str = "", **claims: object) -> str:
        return outcome(await self.holder.sts(WEB, WebIdentityToken=token or self.token(**claims)))

    async def key(self, token: str = "", **parameters: object) -> Holder:
        return await self.holder.assume(WEB, WebIdentityToken=token or self.token(), **parameters)


def test_each_wrong_id_token_is_refused_and_keys_rotate(tmp_path, idp):
    async def work(site: Site) -> None:
        await add(site, idp, creates=False)
        program = Program(site, idp)
        assert await program.tries() == DENIED
        await add(site, idp)
        for wrong in ({"iss": "x"}, {"aud": "x"}, {"sub": ""}, {"exp": None}, {"nbf": 2**40}):
            assert await program.tries(**wrong) == "InvalidIdentityToken", wrong
        unsigned = f"eyJhbGciOiJub25lIn0.{program.token().split('.')[1]}."
        for token in ("x", "a.b.c", "W10.W10.", "MQ.MQ.", "é" * 99, "x" * 30_000, unsigned):
            assert await program.tries(token) == "InvalidIdentityToken"
        assert await program.tries(" ") == "MissingParameter"
        assert await program.tries(exp=int(program.holder.now_s)) == "ExpiredTokenException"
        idp.signer = ECKey.generate_key(parameters={"kid": "1"})
        assert await program.tries() == "InvalidIdentityToken"
        idp.key, idp.is_away = idp.signer, True
        await site.scene.clock.sleep(REFETCH_S)
        assert await program.tries() == "IDPCommunicationError"
        idp.is_away = False
        await site.scene.clock.sleep(REFETCH_S)
        assert await program.tries(program.token() + "\n") == OK

    on_site(tmp_path, work)


def test_keys_for_id_tokens_follow_the_account(tmp_path, idp, monkeypatch):
    async def work(site: Site) -> None:
        await add(site, idp)
        program, people = Program(site, idp), site.gateways[0].parts.people
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(program.key, program.token(preferred_username="zoe"))
        (zoe,) = [one for one in await people.accounts.all() if one.name.startswith("zoe")]
        (parent,) = await people.own_keys.of(zoe.uid)
        limits = Records(site.mount).documents("key-limits")
        assert await limits.remove(parent.access_key)  # as if its creation had been interrupted
        short = await program.key(Policy=policy_of(statement("s3:*", "one")), DurationSeconds=900)
        key = await program.key(DurationSeconds=3600)
        assert await key.tries("PUT", "/one") == DENIED
        await people.own_keys.ring.set_self_made_buckets(allowed=True)
        assert [await short.tries("PUT", name) for name in ("/one", "/two")] == [OK, DENIED]
        set_clock_ahead(monkeypatch, key.gateway, 901)
        assert (await short.tries("GET", "/"), await key.buckets()) == ("ExpiredToken", ["one"])

        await people.disable(zoe.uid)
        assert (await key.tries("GET", "/"), await program.tries()) == (ENDED, DENIED)
        await people.change(zoe, {"enabled": True, "role": "guest"})
        assert (await key.tries("GET", "/"), await program.tries()) == (ENDED, DENIED)
        await people.change(zoe, {"role": "user"})
        removal = await (await site.user(zoe)).ask("DELETE", f"s3-keys/{parent.access_key}")
        assert (removal.status, await program.tries()) == (403, DENIED)
        await people.own_keys.ring.remove(parent.access_key)
        new = await program.key()
        assert (await key.tries("GET", "/"), await new.tries("GET", "/")) == ("InvalidToken", OK)
        await people.own_keys.turn(on=False)
        assert await program.tries() == DENIED
        await people.providers.unlink(uid=zoe.uid)
        assert await new.tries("GET", "/") == ENDED

    on_site(tmp_path, work)


def test_only_a_new_id_token_ends_a_suspension(tmp_path, idp, monkeypatch):
    async def work(site: Site) -> None:
        await add(site, idp, required=("staff",), groups={"sales": 3000})
        idp.claims, parts = {"groups": ["staff"]}, site.gateways[0].parts
        uid = (await (await browser(site, idp)).good("GET", "me"))["uid"]
        program = Program(site, idp)
        old = program.token(groups=["staff", "sales"])
        key = await program.key(old)
        assert await program.tries(groups=["sales"]) == await program.tries() == DENIED
        assert (await parts.accounts.active(uid)).groups == ()
        idp.refuses = True
        await parts.identities.check_all()
        assert (await key.tries("GET", "/"), await program.tries(old)) == (ENDED, DENIED)
        set_clock_ahead(monkeypatch, key.gateway, 120)
        assert await program.tries(groups=["staff", "sales"]) == OK
        assert (await parts.accounts.active(uid)).groups == (3000,)

    on_site(tmp_path, work)


def test_tokens_of_service_accounts_are_exchanged_and_others_are_not(tmp_path, idp, monkeypatch):
    async def work(site: Site) -> None:
        await add(site, idp, for_programs=True)
        program = Program(site, idp)
        assert await program.tries(aud=["api", "dfs"]) == await program.tries(azp="7") == OK
        assert await program.tries(program.token(head={"x5c": ["A" * 2000]})) == OK
        assert await program.tries(events={"logout": {}}) == "InvalidIdentityToken"
        assert b"/login/with/" not in (await site.stranger().ask("GET", "/login")).data
        key = await program.key(program.token(exp=int(program.holder.now_s) + 300))
        idp.is_away = True
        await site.scene.clock.sleep(CACHED_S)
        assert await program.tries("a.b.c") == "InvalidIdentityToken"
        assert await program.tries() == OK
        set_clock_ahead(monkeypatch, key.gateway, 3000)
        assert await key.tries("GET", "/") == OK

    on_site(tmp_path, work)
