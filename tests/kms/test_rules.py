"""The rules K1 to K6 on the virtual clock: a scene for each, and mutants that make it fail."""

import errno
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import pytest
from prometheus_client import generate_latest

from chunkserver.packs.reader import PackReader
from chunkserver.packs.storage import PackStorage
from dfs.admin.health.findings import State
from dfs.client import snapshots
from dfs.errors import Failure
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store.data_keys import DataKeys
from dfs.gateway.s3.store.key_ids import KeyIds
from dfs.messages.common import ROOT
from dfs.net.kms.cache import KeyCache
from dfs.net.kms.transit import Transit
from dfs.net.kms.wrapped import key_file_text
from dfs.net.rpc.codec import encode
from tests.kms import rig
from tests.kms.rig import CLASS_KEY, KEEP_S, NODE, REFRESH_S, Rig, sse
from tests.kms.services import SERVER
from tests.metrics.scraping import Scrape
from tests.simulation.taps import Taps
from tests.support.scenarios import content, read_file
from tests.support.short_waits import short_retries, short_wait_for_packing
from tests.support.sim_recovery import make_dump

DATA = content(1, 100_000)
NOTICED_S = REFRESH_S + 12  # with a request's timeout, and the next report
SCENES: dict[str, Callable] = {}


def scene(function):
    SCENES[function.__name__] = function
    return function


@pytest.fixture(autouse=True)
def _noise(expected_logs):
    expected_logs("keys cannot be unwrapped|keys have expired|cannot unwrap the key|lacks the key")
    expected_logs("damaged")
    expected_logs("the token is not renewed")  # where the service refuses every request


async def read_anew(r: Rig, name: bytes) -> bytes:
    """Read with a new client, and leave the servers' caches as they are."""
    async with r.cluster.client("reader") as reader:
        return await read_file(reader, name)


async def must_give_eio(r: Rig, name: bytes) -> None:
    with pytest.raises(Failure, match="cannot unwrap the key archive") as caught:
        await read_anew(r, name)
    assert caught.value.errno == errno.EIO


def key_states(r: Rig) -> dict[str, float]:
    cache = r.cluster.storing["chunkserver-1"].metrics.packs.storage.wrapped_keys
    [keys, *_] = cache.collect()
    return {sample.labels["state"]: sample.value for sample in keys.samples if sample.value}


# -- K1 and K6


@scene
async def nothing_stored_or_shown_has_a_secret(r: Rig) -> None:
    await r.with_class()
    await r.write(b"f", DATA)
    await r.apply()
    async with r.gateway() as s3:
        await r.add()
        await s3.do("PUT", "/bucket/a", DATA, sse())
        await r.rotate()
        await s3.do("PUT", "/bucket/b", DATA[:500], sse())
        r.service.fault = lambda request, _: (400, {"errors": [str(request.headers)]})
        await r.clock.sleep(NOTICED_S)
        assert {one.code for one in (await r.health()).problems} == {"KMS_FAILING"}
        dump = rig.decompressed(await make_dump(r.cluster))
        metrics = generate_latest(s3.parts.data_keys.cache)
        assert "dfs_kms_keys" in Scrape(metrics.decode()).names()
        shown = [dump, r.stored_bytes(), metrics, encode(await r.status())]
        shown += [repr(await r.survey()).encode(), repr(vars(s3.parts.data_keys.cache)).encode()]
    assert dump.count(b"vault:v2:") == 2
    for secret in (*await r.secrets(), DATA[:32]):
        assert not any(secret in one for one in shown)
    r.searched = await r.secrets()


@scene
async def a_key_that_does_not_come_back_is_not_stored(r: Rig) -> None:
    wrong = 200, {"data": {"batch_results": [{"plaintext": "A" * 43 + "="}]}}
    r.service.fault = lambda request, answer: wrong if "decrypt" in request.path else answer
    async with r.gateway():
        with pytest.raises(Failure, match="returns another key"):
            await r.add()
    assert await r.ids.ids.names() == await r.ids.data_keys.names() == []


@scene
async def a_rotation_that_stops_at_any_write_loses_nothing(r: Rig) -> None:
    async with r.gateway() as s3:
        await r.add()
        for fatal in (1, 2, 3):  # rewrapping the first data key, the new one, the id
            writes = []

            async def write(original, *arguments, writes=writes, fatal=fatal):
                writes.append(arguments)
                if len(writes) == fatal:
                    raise EOFError
                await original(*arguments)

            with Taps() as taps:
                taps.around(type(r.ids.ids), "_write", write)
                with pytest.raises(EOFError):
                    await r.rotate()
            await s3.do("PUT", f"/bucket/{fatal}", b"data", sse())
        await r.rotate()
    r.service.require_version("acme", 5)
    async with r.gateway("second") as s3:
        assert [await s3.read(f"/bucket/{n}") for n in (1, 2, 3)] == [b"data"] * 3


# -- K2


@scene
async def rotation_rewraps_keys_and_rewrites_no_data(r: Rig) -> None:
    await r.with_class()
    await r.write(b"f", DATA)
    async with r.gateway() as s3:
        await r.add()
        first = await s3.do("PUT", "/bucket/old", DATA, sse())
        await r.apply()
        await snapshots.create(r.client, b"before")
        before = r.packs(), r.on_disks(of_packs=False) + len(b"new")
        await r.rotate()
        second = await s3.do("PUT", "/bucket/new", b"new", sse())
        assert first.headers[encryption.DATA_KEY] != second.headers[encryption.DATA_KEY]
    r.service.rotate("packs")
    rows = [
        (k.name, k.oldest_version, k.newest_version, k.used_by) for k in (await r.survey()).keys
    ]
    assert rows == [("archive", 1, 2, ["secret"]), ("acme", 2, 2, ["bucket"])]
    await r.put_wrapped_key()
    await r.clock.sleep(12)
    for name in ("packs", "acme"):
        r.service.require_version(name, 2)
    await r.clock.sleep(KEEP_S + 1)
    async with r.gateway("second") as s3:
        assert (await s3.read("/bucket/old"), await s3.read("/bucket/new")) == (DATA, b"new")
    found = await r.survey()
    assert ([key.oldest_version for key in found.keys], found.problems) == ([2, 2], [])
    assert (r.packs(), r.on_disks(of_packs=False)) == before


# -- K3


def outage(begin: Callable[[Rig], object], end: Callable[[Rig], object], cause: str):
    async def keys_outlast_it_for_a_while(r: Rig) -> None:
        await r.with_class()
        await r.write(b"f", DATA)
        await r.apply()
        async with r.gateway() as s3:
            await r.add()
            await r.clock.sleep(2 * KEEP_S)  # no key is used, and none expires
            assert (await r.findings(), key_states(r)) == ({}, {"current": 1})
            begin(r)
            await r.clock.sleep(NOTICED_S)
            found = await r.findings()
            assert (set(found), key_states(r)) == ({"KMS_FAILING"}, {"expiring": 1})
            [(code, text)] = found.items()
            assert all(part in text for part in (cause, "archive, acme", "expire in"))
            await s3.do("PUT", "/bucket/a", b"data", sse())
            for _ in range(6):  # so that every server has it cached
                assert await read_anew(r, b"f") == DATA

            await r.clock.sleep(KEEP_S - NOTICED_S + 7)
            await must_give_eio(r, b"f")
            began_s = r.clock.monotonic()
            assert await s3.refusal("GET", "/bucket/a") == "ServiceUnavailable"
            assert r.clock.monotonic() < began_s + 1
            assert (await r.health()).state is State.ENDANGERED
            assert set(await r.findings()) == {code, "CLASS_KEY_MISSING", "KMS_KEY_MISSING"}
            assert {key.state for key in (await r.survey()).keys} == {"missing"}
            assert key_states(r) == {"missing": 1}

            end(r)
            await r.clock.sleep(NOTICED_S)
            assert (await s3.read("/bucket/a"), await r.findings()) == (b"data", {})

    return keys_outlast_it_for_a_while


def renew_tokens(r: Rig, **terms: int) -> None:
    token = r.service.token(SERVER, **terms)
    for node in (*r.servers, "gateway"):
        r.configure(node, token)


SCENES["sealed"] = outage(lambda r: r.service.seal(), lambda r: r.service.unseal(), "is sealed")
SCENES["silent"] = outage(lambda r: r.world.isolate(NODE), lambda r: r.world.heal(), "no answer")
SCENES["refusing"] = outage(lambda r: r.service.revoke(r.token), renew_tokens, "accept the token")


@scene
async def a_periodic_token_lasts_unless_an_outage_is_longer(r: Rig) -> None:
    period_s = 3 * REFRESH_S
    await r.with_class()
    await r.write(b"f", DATA)
    await r.apply()
    renew_tokens(r, period_s=period_s)
    await r.clock.sleep(period_s + KEEP_S + NOTICED_S)
    assert (await read_anew(r, b"f"), await r.findings()) == (DATA, {})
    r.service.seal()
    await r.clock.sleep(period_s + 1)
    r.service.unseal()
    await r.clock.sleep(2 * REFRESH_S)
    assert "expired: write a new one to its file" in (await r.findings())["KMS_FAILING"]
    renew_tokens(r)
    await r.clock.sleep(2 * REFRESH_S)
    assert await r.findings() == {}


@scene
async def a_key_file_is_wrapped_and_rewrapped_without_an_interruption(r: Rig) -> None:
    r.put_key_file(key_file_text(CLASS_KEY))
    await r.set_class((await r.create("secret", key="archive")).number)
    await r.write(b"f", DATA)
    await r.apply()
    assert r.service.requests == []
    r.service.revoke(r.token)
    for _ in range(2):
        await r.put_wrapped_key()
        await r.clock.sleep(13)
        await r.check()
        assert set(await r.findings()) == {"KMS_FAILING"}
    await r.clock.sleep(KEEP_S - 10)
    await must_give_eio(r, b"f")
    r.put_key_file(key_file_text(CLASS_KEY))
    await r.clock.sleep(13)
    assert await r.findings() == {}


@scene
async def an_operator_can_keep_a_key_longer_or_remove_it_at_once(r: Rig) -> None:
    await r.with_class()
    await r.write(b"f", DATA)
    await r.apply()
    r.service.seal()
    for node in r.servers:
        r.configure(node, keep_s=10 * KEEP_S)
    await r.clock.sleep(KEEP_S + 5)
    assert await read_anew(r, b"f") == DATA
    r.remove_key("archive")
    await r.clock.sleep(11)
    with pytest.raises(Failure, match="put its file back"):
        await read_anew(r, b"f")
    del r.files[b"f"]


@scene
async def a_key_is_kept_longer_although_the_token_is_gone(r: Rig) -> None:
    await r.with_class()
    await r.write(b"f", DATA)
    await r.apply()
    for node in r.servers:
        r.configure(node, token="\n", keep_s=10 * KEEP_S)
    await r.clock.sleep(KEEP_S + 5)
    assert await read_anew(r, b"f") == DATA


@scene
async def a_read_that_meets_the_expiry_leaves_nothing_cached(r: Rig) -> None:
    await r.with_class()
    await r.write(b"f", DATA)
    await r.apply()
    packs, [pack] = r.cluster.storing["chunkserver-1"].metrics.packs, r.packs()
    r.service.seal()

    async def slowly(original, *arguments):
        await r.clock.sleep(KEEP_S + 1)
        return await original(*arguments)

    with Taps() as taps:
        taps.around(PackReader, "_run", slowly)
        with pytest.raises(Failure, match="cannot unwrap"):
            await packs.reader.read_items([(pack.number, 0)])
    r.service.unseal()
    await r.clock.sleep(7)


# -- K4


@scene
async def servers_start_repair_and_compact_without_keys(r: Rig) -> None:
    await r.with_class()
    await r.write(b"f", DATA)
    await r.write(b"dead", content(2, 100_000))
    await r.apply()
    await r.write(b"waits", content(3, 100_000), sync=True)
    # A replica that is in use when its server dies needs a resync, and that needs the key.
    await r.until(lambda: not any(one.store.syncs.in_use() for one in r.cluster.storing.values()))
    r.world.isolate(NODE)
    for node in r.servers:
        r.world.crash(node, power_loss=False)
        r.world.restart(node)
    await r.clock.sleep(15)
    await must_give_eio(r, b"f")
    async with r.cluster.client("writer") as writer:  # it needs the rest of the packed block
        file = await writer.open_file(await r.inode(b"f"), ROOT, write=True)
        with pytest.raises(Failure, match="cannot unwrap"):  # noqa: PT012
            await file.write(10, b"x")
            await file.sync()
        with suppress(Failure):
            await file.close()
    await r.remove(b"dead")
    await r.compact()
    [pack] = r.packs()
    assert pack.body.length_bytes < 110_000
    r.damage(1, pack.body.handles[0], 5000)
    await must_give_eio(r, b"f")
    with pytest.raises(Failure, match="lacks the key archive"):
        await r.apply()
    with pytest.raises(Failure, match=r"cannot unwrap the key archive: .* no answer"):
        await r.create("another", key="archive")
    found = await r.findings()
    assert set(found) == {"KMS_FAILING", "CLASS_KEY_MISSING"}
    assert "chunkserver 1, 2, 3; see `dfs kms status`" in found["CLASS_KEY_MISSING"]
    assert r.packs() == [pack]
    assert await r.cluster.until_redundant(60)
    r.world.heal()
    await r.clock.sleep(12)
    await r.apply()
    assert not r.is_on_disks(r.files[b"waits"][:32])
    checked = await r.cluster.fsck(r.client, deep=True)
    assert [one.kind for one in checked.findings] == ["quarantined"]  # the block that was repaired


@scene
async def s3_has_no_fallback_and_keeps_what_it_has(r: Rig) -> None:
    async with r.gateway() as s3:
        await r.add()
        await s3.do("PUT", "/bucket?encryption", rig.default_encryption("acme"))
        await s3.do("PUT", "/bucket/a", b"old")
        await s3.do("PUT", "/bucket/gone", b"old")
    r.service.seal()
    async with r.gateway("second") as s3:
        for method, target, headers in (
            ("PUT", "/bucket/a", {}),
            ("PUT", "/bucket/b", sse()),
            ("POST", "/bucket/b?uploads", {}),
            ("PUT", "/other/b", {"x-amz-copy-source": "/bucket/a"}),
            ("GET", "/bucket/a", {}),
        ):
            answer = await s3.ask(method, target, b"", headers)
            assert answer.status == 503
            assert b"8200" not in answer.body
        await s3.do("DELETE", "/bucket/gone")
        assert (await s3.read("/bucket")).count(b"<Key>") == 1
        await s3.do("PUT", "/other/c", b"without the service", sse(""))
        r.service.unseal()
        await r.clock.sleep(6)
        assert await s3.read("/bucket/a") == b"old"


@scene
async def commands_change_nothing_unless_the_service_answers_all(r: Rig) -> None:
    async def stored():
        return dict(await r.ids.ids.all()), dict(await r.ids.data_keys.all())

    async with r.gateway():
        await r.add()
        await r.rotate()
    before = await stored()
    for command, requests in (
        (r.rotate, 12),
        (r.rewrap, 9),
        (partial(r.add, "new", transit_key="acme"), 3),
    ):
        for answered in range(requests):
            r.service.requests.clear()
            r.service.fault = lambda _, answer, answered=answered: (
                answer if len(r.service.requests) <= answered else (503, {"errors": ["sealed"]})
            )
            with pytest.raises(Failure, match="is sealed: unseal it"):
                await command()
            assert await stored() == before


# -- K5


@scene
async def key_ids_work_only_where_they_were_added(r: Rig) -> None:
    async def outcome(bucket: str, key_id: str) -> str:
        answer = await s3.ask("PUT", f"/{bucket}/a", b"data", sse(key_id))
        if answer.status != 200:
            assert (answer.status, b"KMS.NotFoundException" in answer.body) == (400, True)
            return "refused"
        assert await s3.read(f"/{bucket}/a") == b"data"
        return "wrapped" if encryption.DATA_KEY in answer.headers else "derived"

    async def outcomes(bucket: str) -> list[str]:
        return [await outcome(bucket, key_id) for key_id in ("acme", "acne", "")]

    async with r.gateway() as s3:
        assert await outcomes("bucket") == ["refused", "refused", "derived"]
        await r.add()
        assert await outcomes("bucket") == ["wrapped", "refused", "refused"]
        assert await outcomes("other") == ["refused", "refused", "derived"]
        assert await outcome("bucket", "../../state/secret") == "refused"
        typo = rig.default_encryption("acne")
        assert await s3.refusal("PUT", "/bucket?encryption", typo) == "KMS.NotFoundException"
        await r.add("aws/s3", transit_key="acme")
        assert (await outcome("bucket", ""), await outcome("other", "")) == ("wrapped", "derived")
        await s3.do("PUT", "/bucket/kept", b"kept", sse())
        for id_ in ("acme", "aws/s3"):
            await r.ids.disallow(id_, ["bucket"])
        assert await outcomes("bucket") == ["refused", "refused", "derived"]
        await r.clock.sleep(6)
        assert await s3.read("/bucket/kept") == b"kept"
        del r.service.keys["acme"]
        await r.clock.sleep(NOTICED_S)
        assert await r.findings() == {}
        assert await s3.refusal("GET", "/bucket/kept") == "ServiceUnavailable"


@scene
async def a_mistyped_transit_key_is_not_created(r: Rig) -> None:
    r.put_file(r.env.name, rig.OPERATOR_TOKEN, r.service.root_token)
    async with r.gateway():
        with pytest.raises(Failure, match="has no transit key acne"):
            await r.add("acne")
    assert "acne" not in r.service.keys


def servers_for(name: str) -> int:
    """One outage and the repair have several, which each keep their own keys."""
    return 3 if name in ("sealed", "servers_start_repair_and_compact_without_keys") else 1


@short_retries
@short_wait_for_packing
@pytest.mark.parametrize("name", SCENES)
def test_the_rule_holds(name, tmp_path, caplog):
    caplog.set_level(logging.DEBUG if "secret" in name else logging.WARNING)
    rigs = []

    async def watched(r: Rig) -> None:
        rigs.append(r)
        await SCENES[name](r)

    rig.play(tmp_path, watched, chunkservers=servers_for(name))
    for secret in getattr(rigs[0], "searched", ()):
        assert secret.decode("latin-1") not in caplog.text
        assert repr(secret)[2:-1] not in caplog.text


def test_a_token_that_cannot_be_renewed_gets_one_warning_and_still_works(
    tmp_path, caplog, expected_logs
):
    expected_logs("the token is not renewed: .* use a periodic one")

    async def with_a_root_token(r: Rig) -> None:
        r.configure(r.servers[0], r.service.root_token)
        await r.with_class()
        await r.clock.sleep(2 * KEEP_S)
        assert await r.findings() == {}

    rig.play(tmp_path, with_a_root_token, chunkservers=1)
    assert sum("is not renewed" in one for one in caplog.messages) == 1


# The name of each mutant, its scene, and the function with the text that it replaces.
MUTANTS = {
    "K1 stores untested keys": (
        "a_key_that_does_not_come_back_is_not_stored",
        (Transit.wrap, "await self.unwrap(wrapped)", "pass"),
    ),
    "K1 ignores the digest": (
        "a_key_that_does_not_come_back_is_not_stored",
        (Transit._checked, "not wrapped.is_of(result.plaintext)", "False"),
    ),
    "K1 stores the plain key": (
        "nothing_stored_or_shown_has_a_secret",
        (encryption._check, "{data_key}:{digest}", "{data_key}:{digest}{key.hex()}"),
    ),
    "K1 names a key before it is stored": (
        "a_rotation_that_stops_at_any_write_loses_nothing",
        (
            KeyIds._store,
            "await self.data_keys.add(",
            "await self.ids.change(id_, lambda old: replace(old, current=name))\n"
            "        await self.data_keys.add(",
        ),
    ),
    "K2 does not rewrap": (
        "rotation_rewraps_keys_and_rewrites_no_data",
        (KeyIds.rotate, "await self._wrap_again(transit, transit_key, plain)", "pass"),
    ),
    "K2 keeps the data key": (
        "rotation_rewraps_keys_and_rewrites_no_data",
        (KeyIds.rotate, "replace(old, current=name)", "old"),
    ),
    "K3 never refreshes": ("sealed", (KeyCache._refresh, "entry.due_s <= now", "False")),
    "K3 never renews the token": (
        "a_periodic_token_lasts_unless_an_outage_is_longer",
        (KeyCache._refresh, "await self._renew_token()", "pass"),
    ),
    "K3 never expires": ("sealed", (KeyCache._expiry_s, "self._settings.keep_s", "1e9")),
    "K3 drops a key at the first failure": (
        "sealed",
        (KeyCache._note, "entry.problem = r", "entry.key = b''; entry.problem = r"),
    ),
    "K3 leaves decrypted data cached": ("sealed", (KeyCache._expire, "self.on_dropped()", "pass")),
    "K3 lets requests wait for the service": (
        "silent",
        (KeyCache.get, "await self._try_new([entry])", "await self._unwrap([entry])"),
    ),
    "K3 drops a key whose file is wrapped": (
        "a_key_file_is_wrapped_and_rewrapped_without_an_interruption",
        (PackStorage._take_keys, "plain=before", "plain=None"),
    ),
    "K3 drops a key whose file is rewrapped": (
        "a_key_file_is_wrapped_and_rewrapped_without_an_interruption",
        (KeyCache._entry, "entry.wrapped.digest != wrapped.digest", "entry.wrapped != wrapped"),
    ),
    "K3 leaves the data of a removed key cached": (
        "an_operator_can_keep_a_key_longer_or_remove_it_at_once",
        (KeyCache.keep, "self.on_dropped()", "pass"),
    ),
    "K3 caches after the expiry": (
        "a_read_that_meets_the_expiry_leaves_nothing_cached",
        (PackReader._fetch, "self._storage.key(index.key_digest)  #", "pass  #"),
    ),
    "K4 falls back to the cluster's secret": (
        "s3_has_no_fallback_and_keeps_what_it_has",
        (
            DataKeys.name_for_new,
            "return found.current",
            "return found.current if self.cache.held() else ''",
        ),
    ),
    "K4 writes before the service has answered": (
        "commands_change_nothing_unless_the_service_answers_all",
        (
            KeyIds._wrap_again,
            "{name: await transit.wrap(transit_key, key) for name, key in plain.items()}",
            "{}\n        for name, key in plain.items():\n"
            "            await self._replace_wrapping(name, await transit.wrap(transit_key, key))",
        ),
    ),
    "K5 accepts unregistered ids": (
        "key_ids_work_only_where_they_were_added",
        (DataKeys.name_for_new, "await self._ids.of_bucket(bucket)", "False"),
    ),
    "K5 lets every bucket use an id": (
        "key_ids_work_only_where_they_were_added",
        (DataKeys.name_for_new, " and bucket in found.buckets", ""),
    ),
    "K5 derives the key of another bucket's id": (
        "key_ids_work_only_where_they_were_added",
        (DataKeys.name_for_new, "if key_id not in _DEFAULT_IDS or", "if"),
    ),
    "K5 creates transit keys": (
        "a_mistyped_transit_key_is_not_created",
        (Transit.wrap, "await self.newest_version(name)", "pass"),
    ),
    "K6 quotes the service": (
        "nothing_stored_or_shown_has_a_secret",
        (Transit._refusal, '{self._name} {text}"', '{self._name} {text}: {error}"'),
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_fits_the_source(name):
    with Taps() as taps:
        taps.edit(*MUTANTS[name][1])


@short_retries
@short_wait_for_packing
@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_is_found(name, tmp_path):
    scene_name, edit = MUTANTS[name]
    with Taps() as taps:
        taps.edit(*edit)
        with pytest.raises((AssertionError, Failure, pytest.fail.Exception)):
            rig.play(tmp_path, SCENES[scene_name], chunkservers=servers_for(scene_name))
