"""S3's storage classes and lifecycle transitions, on a simulated cluster."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from dfs.client import classes
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import lifecycle
from dfs.messages.classes import Returns
from dfs.messages.common import ROOT
from dfs.rules.namespace import extents
from master.state import queries
from tests.gateway.s3.simulated import BUCKET, KEY, SECRET, VERSIONED, Program
from tests.simulation.cluster import Knobs
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate

DATA = content(1, 20_000)
COLD = {"x_amz_storage_class": "Cold"}


def run(directory: Path, scenario: Callable[[Packs, Program], Awaitable[None]]) -> None:
    async def main(p: Packs) -> None:
        s3 = Program(p.client)
        await s3.gateway.parts.keys.create(Key(SECRET, 7, 7), User("program"), KEY)
        await s3.good("PUT", "")
        await scenario(p, s3)

    simulate(directory, 3, main, knobs=Knobs())


async def head(s3: Program, target: str) -> dict[str, str]:
    status, _, headers = await s3.ask("HEAD", target)
    assert status == 200
    return {k: v for k, v in headers.items() if k not in ("Date", "x-amz-request-id", "x-amz-id-2")}


async def listed(s3: Program) -> list[str]:
    """The classes of all versions."""
    found = xml.read(await s3.good("GET", "?versions"), "ListVersionsResult")
    return [one["StorageClass"] for one in xml.items(found.get("Version"))]


async def stored(p: Packs, s3: Program, key: str, version: int = -1) -> set[int]:
    """The classes of an object's file and chunks; with `version`, of that old one."""
    parts = s3.gateway.parts
    if version < 0:
        file = await p.client.lookup(await s3.directory(), key.encode())
    else:
        old = await parts.versions.of_key(await parts.buckets.find(BUCKET), key)
        file = old[version].found.attributes
    [(_, extent)] = extents.some(p.tables, file.inode, 0, 10)
    return {file.storage_class, queries.readable_chunk(p.tables, extent.handle).storage_class}


async def in_parts(s3: Program, key: str, tries: int, **headers: str) -> str:
    """Upload an object. A second try has it copied together. Returns the class of its parts."""
    begun = await s3.good("POST", f"/{key}?uploads", **headers)
    place = f"/{key}?uploadId={xml.read(begun, 'InitiateMultipartUploadResult')['UploadId']}"
    for _ in range(tries):
        _, _, told = await s3.ask("PUT", f"{place}&partNumber=1", DATA)
    name = xml.read(await s3.good("GET", place), "ListPartsResult")["StorageClass"]
    part = {"Part": {"PartNumber": 1, "ETag": told["ETag"]}}
    await s3.good("POST", place, xml.write("CompleteMultipartUpload", part))
    return name


def rules(**rule) -> bytes:
    return xml.write(lifecycle.CONFIGURATION, {"Rule": {"Status": "Enabled", **rule}})


def to(name: str, **when) -> dict:
    return {"StorageClass": name, **when}


def test_each_way_of_writing_gives_the_class_to_all_chunks(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        cold = (await p.create("cold")).number
        await s3.good("PUT", "/put", DATA, **COLD)
        assert [await in_parts(s3, f"parts{n}", n, **COLD) for n in (1, 2)] == ["COLD"] * 2
        await s3.good("PUT", "/self", DATA)
        await s3.good("PUT", "/self", x_amz_copy_source=f"{BUCKET}/self", **COLD)
        for key in ("put", "parts1", "parts2", "self"):
            assert await stored(p, s3, key) == {cold}
            _, body, headers = await s3.ask("GET", f"/{key}")
            assert (body, headers["x-amz-storage-class"]) == (DATA, "COLD")
        assert await listed(s3) == ["COLD"] * 4
        assert b">COLD<" in await s3.good(
            "GET", "/put?attributes", x_amz_object_attributes="StorageClass"
        )
        await s3.good("PUT", "/self", x_amz_copy_source=f"{BUCKET}/put")
        assert await stored(p, s3, "self") == {0}
        assert "x-amz-storage-class" not in await head(s3, "/self")
        assert (await s3.ask("POST", "/put?restore", b"<RestoreRequest/>"))[0] == 200
        assert (await s3.ask("POST", "/missing?restore", b"<RestoreRequest/>"))[0] == 404

    run(tmp_path, scenario)


def test_unknown_classes_mean_standard_until_root_makes_one_and_amazons_always(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        await s3.good("PUT", "/a", b"data", x_amz_storage_class="NEARLINE")
        await p.create("glacier")
        await p.world.clock.sleep(1)
        status, body, _ = await s3.ask("PUT", "/d/b", b"data", x_amz_storage_class="NEARLINE")
        assert (status, b"InvalidStorageClass" in body, await s3.names()) == (400, True, ["a"])
        await s3.good("PUT", "/b", b"data", x_amz_storage_class="STANDARD_IA")
        await s3.good("PUT", "/c", b"data", x_amz_storage_class="GLACIER")
        assert await listed(s3) == ["STANDARD", "STANDARD", "GLACIER"]
        assert (await head(s3, "/c"))["x-amz-restore"] == 'ongoing-request="false"'
        refused = await s3.ask("PUT", "?lifecycle", rules(Transition=to("STANDARD_IA", Days=1)))
        assert b"InvalidStorageClass" in refused[1]
        assert (await s3.ask("GET", "?lifecycle"))[0] == 404

    run(tmp_path, scenario)


def test_transitions_change_nothing_but_the_class(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        warm, cold = [(await p.create(name)).number for name in ("warm", "cold")]
        await s3.good("PUT", "?versioning", VERSIONED)
        for tries in (1, 2, 1):
            await in_parts(s3, "k", tries)
        before, ids = await head(s3, "/k"), await s3.versions("k")
        steps = [to("WARM", Days=1), to("COLD", Days=2)]
        old = to("COLD", NoncurrentDays=1, NewerNoncurrentVersions=1)
        await s3.good("PUT", "?lifecycle", rules(Transition=steps, NoncurrentVersionTransition=old))
        await s3.expire(3)
        assert await listed(s3) == ["STANDARD"] * 3
        await p.world.clock.sleep(3)
        await s3.expire(3)
        assert [await stored(p, s3, "k", n) for n in (-1, 0, 1)] == [{warm}, {0}, {cold}]
        await p.world.clock.sleep(3)
        await s3.expire(3)
        assert await listed(s3) == ["COLD", "STANDARD", "COLD"]
        assert await head(s3, "/k") == before | {"x-amz-storage-class": "COLD"}
        assert await s3.versions("k") == ids
        await p.change("warm", then=cold, idle_s=86_400)
        await s3.good("PUT", "?lifecycle", rules(Transition=steps[0]))
        await s3.expire(3)
        assert await stored(p, s3, "k") == {cold}  # idleness may have brought it there

    run(tmp_path, scenario)


def test_nothing_leaves_the_key_of_its_bucket(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        p.put_key("k")
        secret = (await p.create("secret", key="k")).number
        await s3.good("PUT", "/outside", DATA)
        await classes.set_class(p.client, await s3.directory(), secret, ROOT)
        await s3.good("PUT", "?versioning", VERSIONED)
        await s3.good("PUT", "/k", x_amz_copy_source=f"{BUCKET}/outside")
        await in_parts(s3, "k", 2)
        await s3.good("PUT", "/k", DATA[::-1])
        assert [await stored(p, s3, "k", n) for n in (-1, 0, 1)] == [{secret}] * 3
        assert await listed(s3) == ["STANDARD"] * 4
        await s3.good("DELETE", f"/k?versionId={(await s3.versions('k'))[0][0]}")
        assert (await s3.good("GET", "/k"), await stored(p, s3, "k")) == (DATA, {secret})
        await s3.good("DELETE", "/k")
        assert await stored(p, s3, "k", 1) == {secret}
        for target, body in ("/k", DATA), ("?lifecycle", rules(Transition=to("HOT", Days=1))):
            assert (
                b"lacks the key"
                in (await s3.ask("PUT", target, body, x_amz_storage_class="HOT"))[1]
            )

    run(tmp_path, scenario)


def test_a_copy_onto_the_same_key_keeps_the_objects_own_key(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        p.put_key("k")
        secret, own = (await p.create("secret", key="k")).number, f"{BUCKET}/k"
        await s3.good("PUT", "/k", DATA, x_amz_storage_class="SECRET")
        await s3.good("PUT", "/k", x_amz_copy_source=own, x_amz_metadata_directive="REPLACE")
        assert (await stored(p, s3, "k"), await listed(s3)) == ({secret}, ["SECRET"])
        begun = xml.read(await s3.good("POST", "/k?uploads"), "InitiateMultipartUploadResult")
        part = f"/k?partNumber=1&uploadId={begun['UploadId']}"
        assert b"would lose the key" in (await s3.ask("PUT", part, x_amz_copy_source=own))[1]
        begun = await s3.good("POST", "/k?uploads", x_amz_storage_class="STANDARD")
        upload = f"/k?uploadId={xml.read(begun, 'InitiateMultipartUploadResult')['UploadId']}"
        copied = await s3.good("PUT", f"{upload}&partNumber=1", x_amz_copy_source=own)
        parts = {"Part": {"PartNumber": 1, "ETag": xml.read(copied, "CopyPartResult")["ETag"]}}
        await s3.good("POST", upload, xml.write("CompleteMultipartUpload", parts))
        assert (await s3.good("GET", "/k"), await listed(s3)) == (DATA, ["STANDARD"])
        await s3.good("PUT", "/k", DATA, x_amz_storage_class="SECRET")
        await s3.good("PUT", "/k", x_amz_copy_source=own, x_amz_storage_class="STANDARD")
        assert (await s3.good("GET", "/k"), await listed(s3)) == (DATA, ["STANDARD"])

    run(tmp_path, scenario)


def test_objects_that_are_read_are_not_idle(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        await p.change(then=(await p.create("cold")).number, idle_s=12)
        for key, data in ("/idle", DATA), ("/large", DATA), ("/small", b"data"):
            await s3.good("PUT", key, data)
        for _ in range(6):
            await p.world.clock.sleep(3)
            await head(s3, "/idle")
            assert [await s3.good("GET", key) for key in ("/large", "/small")] == [DATA, b"data"]
        assert await listed(s3) == ["COLD", "STANDARD", "STANDARD"]

    run(tmp_path, scenario)


def test_intelligent_tiering_returns_objects_unless_a_rule_has_moved_them(tmp_path) -> None:
    async def scenario(p: Packs, s3: Program) -> None:
        cold, name = (await p.create("cold")).number, "INTELLIGENT_TIERING"
        smart = await p.create(name.lower(), then=cold, idle_s=12, returns=Returns(has_guard=False))
        keys = "free", "ruled"
        for key in keys:
            await s3.good("PUT", f"/{key}", DATA, x_amz_storage_class=name)
        await p.world.clock.sleep(20)
        assert [await stored(p, s3, key) for key in keys] == [{cold}] * 2
        assert await listed(s3) == [name] * 2
        await s3.good("PUT", "?lifecycle", rules(Prefix="ruled", Transition=to("COLD", Days=1)))
        await s3.expire(3)
        assert [await s3.good("GET", f"/{key}") for key in keys] == [DATA] * 2
        await p.world.clock.sleep(8)
        assert [await stored(p, s3, key) for key in keys] == [{smart.number}, {cold}]
        assert await listed(s3) == [name, "COLD"]

    run(tmp_path, scenario)


MIDNIGHT = "2030-01-01T00:00:00Z"


@pytest.mark.parametrize(
    ("rule", "code"),
    [
        ({"Transition": to("A")}, "MalformedXML"),
        ({"Transition": {"Days": 1}}, "MalformedXML"),
        ({"Transition": "Days"}, "MalformedXML"),
        ({"Transition": to("A", Days=1, Date=MIDNIGHT)}, "MalformedXML"),
        ({"NoncurrentVersionTransition": to("A", Days=1)}, "MalformedXML"),
        ({"Transition": to("A", Days=-1)}, "InvalidArgument"),
        ({"Transition": to("A", Date="2030-01-01T01:00:00Z")}, "InvalidArgument"),
        ({"Transition": [to("A", Days=1), to("a", Days=2)]}, "InvalidArgument"),
        ({"Transition": [to("A", Days=1), to("B", Days=1)]}, "InvalidArgument"),
        ({"Transition": to("A", Days=2), "Expiration": {"Days": 2}}, "InvalidArgument"),
        ({"Transition": [to("A", Days=1), to("B", Date=MIDNIGHT)]}, "InvalidRequest"),
    ],
)
def test_bad_transitions_are_refused(rule: dict, code: str) -> None:
    with pytest.raises(S3Error) as refused:
        lifecycle.configuration_in(rules(**rule))
    assert refused.value.code == code
