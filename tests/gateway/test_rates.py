"""Rate limits of accounts, S3 keys and links, on the virtual clock."""

import base64
import hmac
import json
from functools import partial

import trio

from dfs.gateway.common.rates import Rates, name_of
from tests.files.access_methods import KEY, S3
from tests.gateway.s3.requests import anonymous
from tests.gateway.web.site import ANN, BOB, on_site
from tests.support.s3_keys import OK, new_key, outcome
from tests.support.s3_payloads import form
from tests.support.web_shares import share

RATE = 100_000
DATA = bytes(range(250)) * 1200  # three seconds, of which the first is a burst


async def limit(site, name, **rates):
    await site.gateways[1].parts.rate_limiter.documents.put(name, lambda _: Rates(**rates))


async def timed(site, work):
    began_s = site.scene.clock.monotonic()
    return await work, site.scene.clock.monotonic() - began_s


async def at_once(count, ask):
    answers = []

    async def one():
        answers.append(await ask())

    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(one)
    return answers


async def link_to(user, file, **options):
    made = await share(user, file, link=options)
    return made["url"].removeprefix("http://localhost") + "?download"


def test_a_flood_gets_the_error_of_its_protocol_with_the_cause(tmp_path):
    async def work(site):
        ann, bob, s3 = await site.user(ANN), await site.user(BOB), await S3.at(site)
        file = await site.put(ANN, "/ann/a")
        plain, limited = await link_to(ann, file), await link_to(ann, file, requests_per_s=2)
        await limit(site, name_of(ANN.uid), requests_per_s=5)

        async def check(ask, status, subject, rate):
            answers = await at_once(40, ask)
            refused = [one for one in answers if one.status == status]
            assert sum(one.status < 300 for one in answers) == 40 - len(refused) == 3 * rate + 1
            assert f"{subject} is {rate} requests a second".encode() in refused[0].body
            await site.scene.clock.sleep(int(refused[0].headers["Retry-After"]))

        await check(partial(ann.begin, "GET", "me"), 429, "this account", 5)
        await check(partial(ann.begin, "HEAD", "/download?path=/ann/a"), 429, "this account", 5)
        await check(partial(ann.begin, "PROPFIND", "/dav/", depth="0"), 429, "this account", 5)
        await check(partial(bob.begin, "GET", limited.partition("?")[0]), 429, "this link", 2)
        await check(partial(bob.begin, "GET", plain.partition("?")[0]), 429, "sender's links", 5)
        await check(partial(s3.begin, "GET", "/box"), 503, "this account", 5)
        await limit(site, name_of(ANN.uid, KEY[0]), requests_per_s=1)
        await check(partial(s3.begin, "GET", "/box"), 503, "this key", 1)
        assert {one.status for one in await at_once(40, partial(bob.ask, "GET", "me"))} == {200}

    on_site(tmp_path, work)


async def post_form(key):
    fields = {"x-amz-security-token": key.token}
    conditions = [{"bucket": "box"}, {"key": "k"}, fields]
    text = json.dumps({"expiration": "2100-01-01T00:00:00Z", "conditions": conditions})
    policy = base64.b64encode(text.encode())
    signature = base64.b64encode(hmac.digest(key.secret.encode(), policy, "sha1")).decode()
    fields |= {"AWSAccessKeyId": key.access_key, "policy": policy.decode(), "signature": signature}
    return await key.gateway.answer(anonymous("POST", "/box", *form(fields)))


def test_the_rate_of_a_key_binds_sts_temporary_keys_and_forms_and_ends_with_it(tmp_path):
    async def work(site):
        gateway = (await S3.at(site)).gateway
        parent = await new_key(gateway, ANN.uid)
        temporary = await parent.assume()
        await limit(site, name_of(ANN.uid), requests_per_s=100)
        await limit(site, name_of(ANN.uid, parent.access_key), requests_per_s=1)
        for ask, status, code in (
            (parent.sts, 400, "Throttling"),
            (partial(temporary.sts, "GetCallerIdentity"), 400, "Throttling"),
            (partial(temporary.ask, "GET", "/box"), 503, "SlowDown"),
            (partial(post_form, temporary), 503, "SlowDown"),
        ):
            refused = [one for one in await at_once(10, ask) if outcome(one) != OK]
            assert [(one.status, outcome(one)) for one in refused] == [(status, code)] * 6
            await site.scene.clock.sleep(int(refused[0].headers["Retry-After"]))
        await gateway.parts.key_ring.remove(parent.access_key)
        assert await gateway.parts.rate_limiter.documents.names() == [name_of(ANN.uid)]

    on_site(tmp_path, work)


def test_requests_in_sequence_are_only_slowed_down(tmp_path):
    async def work(site):
        ann = await site.user(ANN)
        await limit(site, name_of(ANN.uid), requests_per_s=1)
        times = [(await timed(site, ann.good("GET", "me")))[1] for _ in range(6)]
        assert 4 <= sum(times) < 4.5

    on_site(tmp_path, work)


def test_uploads_and_downloads_keep_the_rate_and_arrive_whole(tmp_path):
    async def work(site):
        ann, s3 = await site.user(ANN), await S3.at(site)
        link = await link_to(ann, await site.put(ANN, "/ann/a", DATA), bytes_per_s=RATE)

        async def paced(transfer, least_s=1.9):
            await site.scene.clock.sleep(1.2)
            result, took_s = await timed(site, transfer)
            assert least_s - 0.01 < took_s < least_s + 0.6
            return result

        both = await paced(at_once(2, partial(site.stranger().ask, "GET", link)), least_s=4.9)
        assert [one.data for one in both] == [DATA, DATA]
        await limit(site, name_of(ANN.uid), bytes_per_s=RATE)
        await paced(ann.good("PUT", "content/ann/b", DATA))
        assert (await paced(ann.ask("GET", "content/ann/b"))).data == DATA
        await paced(s3.good("PUT", "/box/c", DATA))
        for _ in range(2):  # the second answer comes from the gateway's cache
            assert await paced(s3.good("GET", "/box/c")) == DATA

    on_site(tmp_path, work)
