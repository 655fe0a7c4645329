"""Requests to the service over real sockets: to the fake, and in the long tests to Vault."""

import base64
import re
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.net.kms.settings import parse_settings
from dfs.net.kms.transit import BATCH_KEYS, RENEWAL, open_transit
from dfs.net.kms.wrapped import key_file_text, parse_key_file
from dfs.runtime.real import RealEnv
from tests.kms.services import OPERATOR, SERVER, FakeService, Vault, running_vault
from tests.support.endpoints import free_port

KEY = bytes(range(32))


@pytest.fixture(params=["fake", pytest.param("vault", marks=pytest.mark.long)])
def service(request, tmp_path):
    if request.param == "fake":
        yield FakeService()
    else:
        with running_vault(tmp_path / "vault") as vault:
            yield vault


@asynccontextmanager
async def connected(service, directory, token, **settings):
    async with trio.open_nursery() as nursery:
        env = RealEnv("test")
        if isinstance(service, Vault):
            place = {"address": service.address, "ca_file": service.ca_file}
        else:
            address = await nursery.start(partial(service.run, "127.0.0.1:0", env))
            place = {"address": f"http://{address}"}
        lines = (f'{key} = "{value}"\n' for key, value in (place | settings).items())
        (directory / "kms.toml").write_text("".join(lines) + 'token_file = "token"')
        (directory / "token").write_text(f"{token}\n")
        async with open_transit(env, str(directory / "kms.toml")) as transit:
            yield transit
        nursery.cancel_scope.cancel()


async def refusal(work, pattern, code=Code.CONFIG):
    with pytest.raises(Failure, match=pattern) as caught:
        await work
    assert caught.value.code is code
    assert caught.value.message.isprintable()
    return caught.value.message


def transcript(service):
    """Return the answers to a story, without what dfs does not read."""
    answers = []

    def ask(method, path, token="", **body):
        status, answer = service.call(method, path, body, token)
        data = answer.get("data") or {}
        results = [(r["plaintext"], r.get("error")) for r in data.get("batch_results", ())]
        prefix = data.get("ciphertext", "").rpartition(":")[0]
        about = answer.get("errors"), data.get("latest_version"), prefix, results
        answers.append((method, path, status, *about))
        return data.get("ciphertext")

    def decrypt(name, *texts, token=""):
        ask("PUT", f"transit/decrypt/{name}", token, batch_input=[{"ciphertext": t} for t in texts])

    server, operator = service.token(SERVER), service.token(OPERATOR)
    ask("GET", "transit/keys/k")
    ask("GET", "other/keys/k")
    ask("PUT", "transit/keys/k/rotate")
    decrypt("k", "vault:v1:AAAA")
    ask("PUT", "transit/keys/k")
    first = ask("PUT", "transit/encrypt/k", operator, plaintext="AAAA")
    ask("PUT", "transit/keys/k/rotate", operator)
    second = ask("PUT", "transit/encrypt/k", operator, plaintext="BBBB")
    ask("PUT", "transit/encrypt/typo", operator, plaintext="AAAA")
    other = ask("PUT", "transit/encrypt/typo", plaintext="AAAA")
    for token in (server, operator):
        decrypt("k", first, second, token=token)
        ask("GET", "transit/keys/k", token)
        ask("PUT", "transit/keys/k/config", token, min_decryption_version=2)
        ask("PUT", "transit/keys/new", token)
    for token in (server, operator, service.root_token):
        ask("PUT", RENEWAL, token)
    ask("PUT", "transit/encrypt/k", server, plaintext="AAAA")
    ask("PUT", "transit/keys/k/rotate", server)
    decrypt("k", other, second, second.replace(":v2:", ":v9:"))
    service.require_version("k", 2)
    decrypt("k", first, second)
    service.revoke(server)
    decrypt("k", second, token=server)
    service.seal()
    decrypt("k", second, token=operator)
    service.unseal()
    decrypt("k", second, token=operator)
    return answers


@pytest.mark.long(needs="vault")
def test_the_fake_answers_as_vault_does(tmp_path):
    with running_vault(tmp_path / "vault") as vault:
        assert transcript(FakeService()) == transcript(vault)


def test_keys_come_back_after_rotations_and_one_refusal_spares_the_others(service, tmp_path):
    service.create("one", "two")

    async def main():
        async with connected(service, tmp_path, service.token(OPERATOR)) as transit:
            old, of_two = await transit.wrap("one", KEY), await transit.wrap("two", KEY[::-1])
            await transit.rotate("one")
            new = await transit.wrap("one", KEY)
            assert (old.version, new.version, await transit.newest_version("one")) == (1, 2, 2)
            assert parse_key_file(key_file_text(new).encode("utf-16")) == new
            many = [old, of_two, new] * BATCH_KEYS
            assert await transit.unwrap_all(many) == [KEY, KEY[::-1], KEY] * BATCH_KEYS
            service.require_version("one", 2)
            gone = replace(new, transit_key="three")
            results = await transit.unwrap_all([old, gone, new, of_two])
            assert "lower its min_decryption_version" in results[0].message
            assert "has no transit key three" in results[1].message
            assert results[2:] == [KEY, KEY[::-1]]
            for wrong, why in (
                (replace(of_two, transit_key="one", ciphertext=new.ciphertext), "another key than"),
                (replace(new, transit_key="two"), "lacks a new version of two"),
                (replace(old, transit_key="two"), "has another key two"),
                (replace(new, transit_key="../../sys/seal"), "is damaged"),
                (replace(new, format="dfs-wrapped-key-2"), "unknown format"),
            ):
                await refusal(transit.unwrap(wrong), why)

    trio.run(main)


def test_each_refusal_is_one_line_with_its_cause(service, tmp_path):
    service.create("one")
    token = service.token(SERVER)

    async def main():
        async with connected(service, tmp_path, service.root_token) as transit:
            wrapped = await transit.wrap("one", KEY)
            await refusal(transit.wrap("typo", KEY), "has no transit key typo")
            await refusal(transit.wrap("a/b", KEY), "cannot be the name of a transit key")
            assert service.call("GET", "transit/keys/typo")[0] == 404
            await refusal(transit.renew_token(), "cannot renew this kind of token")
        async with connected(service, tmp_path, service.root_token, mount="other") as transit:
            await refusal(transit.unwrap(wrapped), "no transit engine at other/")
        nowhere = f"http://127.0.0.1:{free_port()}"
        async with connected(service, tmp_path, token, address=nowhere) as transit:
            await refusal(transit.unwrap(wrapped), "cannot be reached", Code.UNAVAILABLE)
        async with connected(service, tmp_path, token) as transit:
            assert await transit.unwrap(wrapped) == KEY
            await transit.renew_token()
            await refusal(transit.rotate("one"), "allow the token to use transit/keys/one/rotate")
            service.seal()
            await refusal(transit.unwrap(wrapped), "is sealed", Code.UNAVAILABLE)
            service.unseal()
            service.revoke(token)
            await refusal(transit.unwrap(wrapped), "does not accept the token")

    trio.run(main)


@pytest.mark.long(needs="vault")
def test_unfit_keys_and_an_unknown_authority_are_refused(tmp_path):
    async def main(vault):
        vault.do("transit/keys/signs", type="ed25519")
        vault.do("transit/keys/derived", derived=True)
        async with connected(vault, tmp_path, vault.root_token) as transit:
            await refusal(transit.wrap("signs", KEY), "use a key of the type")
            await refusal(transit.wrap("derived", KEY), "without `derived`")
        async with connected(vault, tmp_path, vault.root_token, ca_file="") as transit:
            await refusal(transit.wrap("signs", KEY), "check `ca_file`", Code.UNAVAILABLE)
        async with connected(vault, tmp_path, vault.root_token, ca_file="absent") as transit:
            await refusal(transit.wrap("signs", KEY), "ca_file .*absent: No such file")

    with running_vault(tmp_path / "vault") as vault:
        trio.run(main, vault)


@pytest.mark.parametrize("status", [200, 307, 400, 403, 404, 429, 500])
def test_no_error_repeats_what_a_server_answers(tmp_path, status):
    service, encoded = FakeService(), base64.b64encode(KEY).decode()
    service.create("one")

    async def main():
        async with connected(service, tmp_path, service.root_token) as transit:
            wrapped = await transit.wrap("one", KEY)
            echo = f"{service.root_token}\n{encoded}"
            for document in (
                {"errors": [echo]},
                {"data": {"batch_results": [{"error": echo}]}},
                {"data": {"batch_results": [{"plaintext": echo}]}},
                [echo],
            ):
                service.fault = lambda _request, _answer, document=document: (status, document)
                for work in (partial(transit.unwrap, wrapped), partial(transit.wrap, "one", KEY)):
                    with pytest.raises(Failure) as caught:
                        await work()
                    assert not re.search(r"hvs\.|AAEC|\n", caught.value.message)

    trio.run(main)


VALID = 'address = "https://vault.example.org"\ntoken_file = "token"\n'


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("token = hvs.secret", "line 1 is not valid TOML"),
        (VALID + 'token = "hvs.secret"', "unknown key 'token'"),
        ('address = "https://vault"', "'token_file' is missing"),
        (VALID.replace("https", "http"), "would travel unencrypted"),
        (VALID.replace("//", "//me:hvs.secret@"), r"expected https://HOST\[:PORT\]"),
        (VALID.replace(".org", ".org:99999"), "expected https://"),
        (VALID.replace(".org", "..org"), "expected https://"),
        (VALID.replace('"token"', '"a\\u0000"'), "without control characters"),
        (VALID + 'mount = "../sys"', "mount: expected a path"),
        (VALID + 'namespace = "a\\nb"', "namespace: expected a path"),
        (VALID + 'keep_s = "1min"', "at least twice refresh_s"),
        (VALID + "keep_s = 1e300", "at most a year"),
        (VALID + "refresh_s = 0", "0 is too small"),
    ],
)
def test_mistakes_in_the_settings_are_named_without_their_values(text, why):
    with pytest.raises(Failure, match=why) as caught:
        parse_settings(text.encode(), "/etc/dfs/kms.toml")
    assert caught.value.message.startswith("/etc/dfs/kms.toml: ")
    assert "hvs." not in caught.value.message


def test_settings_may_be_written_as_people_do():
    text = 'address = "HTTP://localhost:8200/"\ntoken_file = "t"\nmount = "/a/b/"\nkeep_s = "2h"'
    settings = parse_settings(text.encode("utf-16"), "/etc/dfs/kms.toml")
    assert settings.origin == (False, "localhost", 8200)
    assert (settings.token_file, settings.mount, settings.keep_s) == ("/etc/dfs/t", "a/b", 7200)


@pytest.mark.parametrize(
    ("name", "content", "why"),
    [
        ("token", "", "has no token"),
        ("token", "hvs.secret and more", "has no token"),
        ("hvs.secret", None, "a token was given instead of its file"),
    ],
)
def test_a_wrong_token_file_is_not_quoted(tmp_path, name, content, why):
    (tmp_path / "kms.toml").write_text(VALID.replace('"token"', f'"{name}"'))
    if content is not None:
        (tmp_path / name).write_text(content)

    async def main():
        opening = open_transit(RealEnv("test"), str(tmp_path / "kms.toml"))
        assert "secret" not in (await refusal(opening.__aenter__(), why)).replace(str(tmp_path), "")

    trio.run(main)
