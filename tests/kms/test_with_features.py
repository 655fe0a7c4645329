"""Wrapped keys together with other features, on the virtual clock."""

import errno
import re
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from unittest.mock import patch

import boto3
import pytest
from botocore.config import Config
from msgspec import json
from urllib3 import encode_multipart_formdata

from dfs.client import classes
from dfs.errors import INSUFFICIENT, Failure
from dfs.gateway.s3 import xml
from dfs.gateway.s3.store.encryption import DATA_KEY
from dfs.gateway.s3.store.key_ids import KeyIds
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.common import ROOT, Done
from dfs.messages.credentials import Role
from dfs.messages.kms import GatewayKeys
from dfs.messages.mirror import Demote, Depth, PauseMirror, Promote, Verify
from dfs.mirror import chunks, reading
from tests.gateway.s3.inside import SECRET, access_key
from tests.gateway.s3.requests import HOST
from tests.gateway.s3.simulated import VERSIONED
from tests.kms.rig import (
    CLASS_KEY,
    KEEP_S,
    REFRESH_S,
    Rig,
    decompressed,
    default_encryption,
    play,
    sse,
    start_service,
)
from tests.mirror import sites as two_sites
from tests.mirror.rules.common import mirrored
from tests.support import sim_credentials, sim_disk_cache, sim_recovery
from tests.support.scenarios import content, read_file
from tests.support.short_waits import short_retries

DATA = content(1, 100_000)
OF_MIRRORS = "mirror|session"  # roles change, and end the sessions of the link


@pytest.fixture(autouse=True)
def _noise(expected_logs):
    expected_logs("keys cannot be unwrapped|keys have expired|cannot unwrap the key")


async def expire_keys(r: Rig) -> None:
    r.service.seal()
    await r.clock.sleep(KEEP_S + 2)


async def restore_keys(r: Rig) -> None:
    r.service.unseal()
    await r.clock.sleep(7)


# -- S3


def test_copies_versions_and_uploads_get_the_key_that_they_ask_for(tmp_path):
    async def scene(r: Rig) -> None:
        async def copy(source: str, target: str, headers=None) -> str:
            answer = await s3.do(
                "PUT", target, b"", {"x-amz-copy-source": source, **(headers or {})}
            )
            assert await s3.read(target) == DATA
            return answer.headers.get(DATA_KEY, "")

        async with r.gateway() as s3:
            await s3.do("PUT", "/bucket?versioning", VERSIONED)
            derived = await s3.do("PUT", "/bucket/a", DATA, sse(""))
            await r.add()
            await s3.do("PUT", "/bucket?encryption", default_encryption("acme"))
            assert DATA_KEY not in (await s3.do("HEAD", "/bucket/a")).headers
            first = await copy("/bucket/a", "/bucket/a")
            assert await copy("/bucket/a", "/bucket/shared") == first != ""
            begun = await s3.do("POST", "/bucket/parts?uploads")
            place = "/bucket/parts?uploadId=" + re.findall(r"Id>(.+?)</Upl", begun.body.decode())[0]
            await r.rotate()
            assert await copy("/bucket/a", "/bucket/anew") not in ("", first)
            assert await copy("/bucket/a", "/other/plain") == ""
            source = {"x-amz-copy-source": "/bucket/anew"}
            part = await s3.do("PUT", f"{place}&partNumber=1", b"", source)
            etag = xml.read(part.body, "CopyPartResult")["ETag"]
            parts = xml.write("CompleteMultipartUpload", {"Part": {"PartNumber": 1, "ETag": etag}})
            await expire_keys(r)
            assert await s3.refusal("POST", place, parts) == "ServiceUnavailable"
            old = f"/bucket/a?versionId={derived.headers['x-amz-version-id']}"
            assert (await s3.read(old), await s3.read("/other/plain")) == (DATA, DATA)
            await s3.do("PUT", "/bucket/shared?tagging", b"<Tagging><TagSet/></Tagging>")
            await restore_keys(r)
            assert (await s3.do("POST", place, parts)).headers[DATA_KEY] == first
            assert [await s3.read(f"/bucket/{key}") for key in ("parts", "shared")] == [DATA] * 2

    play(tmp_path, scene)


def test_signed_urls_and_forms_get_the_wrapped_key(tmp_path):
    endpoint = f"http://{HOST}"
    signer = boto3.client(  # it sends nothing
        "s3",
        endpoint_url=endpoint,
        aws_access_key_id=access_key("alice"),
        aws_secret_access_key=SECRET,
        config=Config(signature_version="s3v4"),
    )

    def signed_url(action: str, key: str, **parameters: str) -> str:
        url = signer.generate_presigned_url(action, {"Bucket": "bucket", "Key": key, **parameters})
        return url.removeprefix(endpoint)

    async def scene(r: Rig) -> None:
        async with r.gateway() as s3:
            await r.add()
            now = datetime.fromtimestamp(r.env.clock.wall_ns() / 1e9, UTC)
            with (
                patch("botocore.auth.get_current_datetime", return_value=now),
                patch("botocore.crt.auth.get_current_datetime", return_value=now),
                patch("botocore.signers.get_current_datetime", return_value=now),
            ):
                put = signed_url(
                    "put_object", "url", ServerSideEncryption="aws:kms", SSEKMSKeyId="acme"
                )
                conditions = [{name: value} for name, value in sse().items()]
                form = signer.generate_presigned_post("bucket", "form", sse(), conditions)
                gets = {key: signed_url("get_object", key) for key in ("url", "form")}
            await s3.do("PUT", put, DATA, sse(), user="")
            body, kind = encode_multipart_formdata(form["fields"] | {"file": ("form", DATA)})
            await s3.do("POST", "/bucket", body, {"content-type": kind}, user="")
            for key, url in gets.items():
                assert DATA_KEY in (await s3.do("HEAD", f"/bucket/{key}")).headers
                assert await s3.read(url, user="") == DATA
            await expire_keys(r)
            for url in gets.values():
                assert await s3.refusal("GET", url, user="") == "ServiceUnavailable"

    play(tmp_path, scene)


def test_an_id_moves_to_another_transit_key(tmp_path):
    async def scene(r: Rig) -> None:
        async with r.gateway() as s3:
            await r.add("alias/acme", transit_key="acme")
            await s3.do("PUT", "/bucket/a", b"data", sse("alias/acme"))
        await r.rewrap("alias/acme", "packs")
        del r.service.keys["acme"]
        await r.rotate("alias/acme")
        async with r.gateway("second") as s3:
            assert await s3.read("/bucket/a") == b"data"
        [row] = (await r.survey()).keys
        assert (row.transit_key, row.oldest_version, row.data_keys) == ("packs", 2, 2)

    play(tmp_path, scene)


def test_a_gateway_without_settings_says_so_and_an_idle_one_asks_nobody(tmp_path):
    async def scene(r: Rig) -> None:
        async with r.gateway() as s3:
            await s3.do("PUT", "/bucket/a", b"data", sse(""))
            await r.clock.sleep(12)
            assert (r.service.requests, (await r.status()).gateway_keys) == ([], ())
            s3.parts.env.disk.unlink(str(tmp_path / "kms.toml"))
            await r.add()
            await r.clock.sleep(7)
            assert "kms.toml: No such file" in (await r.findings())["KMS_FAILING"]
            assert await s3.refusal("PUT", "/bucket/a", b"", sse()) == "ServiceUnavailable"
        await r.clock.sleep(21)
        assert await r.findings() == {}

    play(tmp_path, scene)


def test_mistakes_keep_an_id_from_being_added(tmp_path):
    async def scene(r: Rig) -> None:
        async def refused(why: str, *arguments: str, **options: str) -> None:
            with pytest.raises(Failure, match=why):
                await r.add(*arguments, **options)

        async with r.gateway():
            await r.add()
        await refused("there is no bucket 'absent'", "acme", "other", "absent")
        await refused("cannot be a key id", "a b")
        await refused("cannot be the name of a transit key", "alias/new")
        await refused("has the transit key acme", "acme", "other", transit_key="packs")
        assert [(one.id, one.buckets) for one in (await r.ids.ids.all()).values()] == [
            ("acme", ("bucket",))
        ]

    play(tmp_path, scene)


# -- classes and clients


def test_an_outside_bucket_has_no_key_and_is_read_only_with_the_service(tmp_path):
    async def scene(r: Rig) -> None:
        outside = await r.put_bucket("far")
        await r.with_class(bucket="far")
        await r.write(b"f", DATA)
        await r.apply()
        stored = b"".join(outside.objects.values())
        assert len(stored) > len(DATA)
        assert not any(part in stored for part in (DATA[:32], b"vault:", *await r.secrets()))
        await expire_keys(r)
        with pytest.raises(Failure, match="is sealed"):
            await r.check()
        await r.clock.sleep(10)
        assert set(await r.findings()) == {"KMS_FAILING", "CLASS_KEY_MISSING"}
        await restore_keys(r)

    play(tmp_path, scene)


def test_the_disk_cache_outlasts_the_key_only_if_it_may_keep_encrypted_files(tmp_path):
    async def scene(r: Rig) -> None:
        await r.with_class()
        await r.write(b"f", DATA)
        await r.apply()
        allowed = {"cache_dir": "/allowed", "cache_dir_encrypted": True}
        for settings in ({}, allowed):
            await sim_disk_cache.read_all(r, **settings)
        await expire_keys(r)
        with pytest.raises(Failure, match="is sealed"):
            await sim_disk_cache.read_all(r)
        await sim_disk_cache.read_all(r, **allowed)
        await restore_keys(r)

    play(tmp_path, scene)


def test_credentials_see_problems_but_no_keys_and_cannot_report(tmp_path):
    async def scene(r: Rig) -> None:
        await r.put_wrapped_key()
        async with r.gateway():
            await r.add()
        volume = await sim_credentials.make_volume(r.client, b"volume")
        await classes.set_class(
            r.client, volume, (await r.create("secret", key="archive")).number, ROOT
        )
        await sim_credentials.make_credential(r.cluster, r.client, "tenant", volume)
        await sim_credentials.make_credential(r.cluster, r.client, "watch", role=Role.MONITOR)
        await two_sites.write(r.client, b"volume/f", DATA)
        await r.apply()
        async with sim_credentials.limited_client(r.cluster, "tenant") as tenant:
            assert await read_file(tenant, b"f") == DATA
        await expire_keys(r)
        async with sim_credentials.limited_client(r.cluster, "tenant") as tenant:
            with pytest.raises(Failure) as caught:
                await read_file(tenant, b"f")
            assert caught.value.errno == errno.EIO
        for name in ("tenant", "watch"):
            async with sim_credentials.limited_client(r.cluster, name) as client:
                for work in (
                    KeyIds(client.shared.env, client).data_keys.all(),
                    client.cluster_call(GatewayKeys(1, "forged"), Done),
                ):
                    with pytest.raises(Failure) as caught:
                        await work
                    assert caught.value.detail == INSUFFICIENT
        async with sim_credentials.limited_client(r.cluster, "watch") as watch:
            shown = json.encode(await watch.cluster_call(GetClusterStatus(), ClusterStatus))
        assert (b"is sealed" in shown, b"vault:v" in shown) == (True, False)

    play(tmp_path, scene)


# -- dumps


def test_a_dump_from_before_a_rotation_needs_the_old_version_and_no_key_to_recover(
    tmp_path, expected_logs
):
    sim_recovery.the_noise_of_lost_masters(expected_logs)
    expected_logs("has expired")

    async def scene(r: Rig) -> None:
        await r.with_class()
        await r.write(b"f", DATA, sync=True)
        async with r.gateway() as s3:
            await r.add()
            await s3.do("PUT", "/bucket/a", DATA, sse())
        dump = await sim_recovery.make_dump(r.cluster)
        await r.apply()
        await r.rotate()
        r.service.require_version("acme", 2)
        await expire_keys(r)
        await sim_recovery.lose_masters(r.cluster, 1, disks=True)
        await sim_recovery.load(r.cluster, 1, dump)
        async with r.cluster.client("operator") as client:
            r.use_client(client)
            await sim_recovery.until_reported(r.cluster, client, 3)
            await r.clock.sleep(10)
            assert (await sim_recovery.recovery(client)).missing_chunks == 0
            await sim_recovery.recovery(client, finish=True)
            await restore_keys(r)
            [problem] = (await r.survey()).problems
            assert "lower its min_decryption_version, and rewrap" in problem
            r.service.require_version("acme", 1)
            await r.rewrap()
            r.service.require_version("acme", 2)
            async with r.gateway("second") as s3:
                assert await s3.read("/bucket/a") == DATA

    play(tmp_path, scene)


# -- a mirror


@asynccontextmanager
async def both(sites: two_sites.Sites):
    """A source and its mirror with one service. Each has its own key for the class "secret"."""
    service = await start_service(sites.world)
    await mirrored(sites)
    async with sites.a.client() as at_source, sites.b.client() as at_mirror:
        a, b = Rig(sites.a.cluster, at_source, service), Rig(sites.b.cluster, at_mirror, service)
        await b.put_wrapped_key(CLASS_KEY[::-1])
        await b.create("secret", key="archive")
        await a.with_class()
        yield a, b


def test_a_mirror_serves_objects_and_rotates_after_its_promotion(tmp_path, expected_logs):
    expected_logs(OF_MIRRORS)

    async def scene(sites: two_sites.Sites) -> None:
        async with both(sites) as (a, b):
            await a.write(b"f", DATA, sync=True)
            async with a.gateway("a-gateway") as s3:
                await a.add()
                await s3.do("PUT", "/bucket/a", DATA, sse())
                await a.rotate()
            await sites.until_current()
            stored = b.stored_bytes() + decompressed(await sim_recovery.make_dump(b.cluster))
            assert b"vault:v2:" in stored
            assert not any(secret in stored for secret in await a.secrets())
            with pytest.raises(Failure, match="read-only mirror"):
                await b.add("packs")
            async with b.gateway("b-gateway") as s3:
                assert await s3.read("/bucket/a") == DATA
                transit_key = a.service.keys.pop("acme")
                await b.clock.sleep(REFRESH_S + 6)
                assert "has no transit key acme" in (await b.findings())["KMS_FAILING"]
                a.service.keys["acme"] = transit_key
                await sites.a.ask(Demote())
                await sites.until(lambda: sites.b.site.landed.is_last)
                await sites.b.ask(Promote())
                await b.clock.sleep(3)
                await b.rotate()
                await s3.do("PUT", "/bucket/b", b"at the second site", sse())
                assert (
                    await s3.refusal("PUT", "/bucket/c", b"", sse("x")) == "KMS.NotFoundException"
                )
            await sites.until_current()
            a.service.require_version("acme", 3)
            async with a.gateway("a-gateway") as s3:
                assert await s3.read("/bucket/a") == DATA
                assert await s3.read("/bucket/b") == b"at the second site"
            assert await read_file(b.client, b"f") == DATA

    two_sites.play(tmp_path, scene)


async def a_mirror_waits_for_a_key(sites: two_sites.Sites) -> None:
    sites.taps.replace(chunks, "UNREADABLE_S", 10.0)
    async with both(sites) as (a, b):
        await a.write(b"old", content(2, 100_000), sync=True)
        await sites.until_current()
        await b.apply()
        await sites.b.ask(PauseMirror(True))
        await a.write(b"new", DATA, sync=True)
        await a.apply()
        await expire_keys(a)
        await sites.b.ask(PauseMirror(False))
        await a.clock.sleep(40)
        assert "is sealed" in (await b.findings()).get("MIRROR_STOPPED", "")
        assert sites.b.site.lost_chunks == 0
        await restore_keys(a)
        await sites.until_current()

        a.service.revoke(b.token)  # the mirror cannot read its own packs
        await a.clock.sleep(KEEP_S + 2)
        await sites.b.ask(Verify(Depth.CHECKSUMS))
        await sites.until_problem(sites.b, "the verification fails", timeout_s=30)
        await a.write(b"rounds without data go on", b"")
        await sites.until_current()
        await a.overwrite(b"old", 0, b"this waits for the key")
        await sites.until_problem(sites.b, "the mirror cannot write")
        for node in b.servers:
            b.configure(node, a.token)
        await sites.until(lambda: not sites.b.site.verification.depth)
        assert not [name for name in sites.b.snapshot_names() if name.startswith(b"before-")]
    await sites.must_be_equal()


@short_retries
def test_a_mirror_takes_a_missing_key_for_neither_loss_nor_damage(tmp_path, expected_logs):
    expected_logs(OF_MIRRORS)
    two_sites.play(tmp_path, a_mirror_waits_for_a_key)


@short_retries
@pytest.mark.long
def test_a_mutant_mirror_that_does_not_wait_is_noticed(tmp_path, expected_logs):
    expected_logs("")

    def plant(taps) -> None:
        taps.replace(reading, "KEY_WITHHELD", "never sent")

    with pytest.raises(AssertionError):
        two_sites.play(tmp_path, a_mirror_waits_for_a_key, plant=plant)
