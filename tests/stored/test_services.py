"""Shards, an erasure code, buckets and a sync client's folder that 0.19.0 has stored."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore import UNSIGNED
from botocore.config import Config

from dfs.rules.levels import HIGHEST
from dfs.rules.namespace.shard_inodes import shard_of
from tests.drive.laptops import files_below
from tests.gateway.s3.conftest import refused
from tests.shards.real import Sharded
from tests.stored import services
from tests.stored.cluster import FACTS, HOME, facts, unpack
from tests.stored.services import CODED, MADE, POLICY, VERSIONS, laptop_of, s3_client
from tests.support.upgrades import has_risen

pytestmark = [
    pytest.mark.mount,
    pytest.mark.xdist_group("stored services"),
    pytest.mark.timeout(400),
]
DENIED = (403, "AccessDenied")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sharded]:
    made = Sharded(tmp_path_factory.mktemp("services"))
    try:
        unpack("251c461a-services", made.root)
        made.ok("up", *services.SERVERS)
        (address,) = [one["address"] for one in made.processes(1) if one["role"] == "master"]
        made.run("shard", "add", 1, address)  # it had another address
        made.until(lambda: has_risen(made))
        made.until(lambda: made.overview("--shard", "1")["leader"]["level"] == HIGHEST)
        made.ok("up", "--s3", "--web", "--mount", made.mount)
        yield made
    finally:
        made("down", "--force", "--purge", "--yes")


def stored(cluster: Sharded, name: str) -> dict:
    return json.loads((cluster.root / name).read_text())


def test_a_volume_of_another_shard_has_its_files_snapshot_and_quota(cluster: Sharded) -> None:
    far = cluster.mount / "far"
    assert shard_of(far.stat().st_ino) == 1
    assert facts(far) == stored(cluster, FACTS)["far"]
    assert (far / ".snapshots/first/small").read_bytes() == b"what was synced stays\n"
    (quota,) = cluster.json("quota", "list")
    assert (quota["path"], quota["files_max"]) == ("/far", 100)
    cluster.run("fsck", "--deep")


def test_a_coded_file_is_read_without_any_one_of_its_servers(cluster: Sharded) -> None:
    assert facts(cluster.mount / "coded") == stored(cluster, FACTS)["coded"]
    for id in (1, 2, 3):
        cluster.stop("chunkserver", id)
        try:
            assert cluster.run("cat", "/coded/file").encode() == CODED
        finally:
            cluster.ok("up")


def test_versions_keep_their_ids_contents_and_descriptions(cluster: Sharded) -> None:
    made, place = stored(cluster, MADE), {"Bucket": "versions", "Key": "a/key"}
    zoe = s3_client(cluster, *made["key"])
    listed = zoe.list_object_versions(Bucket="versions")
    assert [[one["VersionId"], one["ETag"]] for one in listed["Versions"]] == made["versions"][::-1]
    assert [one["VersionId"] for one in listed["DeleteMarkers"]] == [made["marker"]]
    for (id, _), body in zip(made["versions"], VERSIONS, strict=True):
        got = zoe.get_object(**place, VersionId=id)
        assert got["Body"].read() == body
        assert (got["Metadata"], got["ContentType"]) == ({"colour": "blue"}, "text/x-offer")
        tags = zoe.get_object_tagging(**place, VersionId=id)["TagSet"]
        assert tags == [{"Key": "team", "Value": "a"}]
    assert refused(zoe.get_object, **place) == (404, "NoSuchKey")
    zoe.delete_object(**place, VersionId=made["marker"])
    assert (cluster.mount / "s3/versions/a/key").read_bytes() == VERSIONS[-1]


def test_a_policy_and_a_limited_key_still_apply_and_an_upload_goes_on(cluster: Sharded) -> None:
    made, place = stored(cluster, MADE), {"Bucket": "public", "Key": "open"}
    zoe, reader = s3_client(cluster, *made["key"]), s3_client(cluster, *made["reader"])
    stranger = s3_client(cluster, "-", "-", config=Config(signature_version=UNSIGNED))
    assert json.loads(zoe.get_bucket_policy(Bucket="public")["Policy"]) == json.loads(POLICY)
    for client in (reader, stranger):
        assert client.get_object(**place)["Body"].read() == b"for all"
        assert refused(client.delete_object, **place) == DENIED
    assert refused(stranger.list_object_versions, Bucket="versions") == DENIED

    place["Key"], parts = "parts", {"Parts": [{"PartNumber": 1, "ETag": made["part"]}]}
    zoe.complete_multipart_upload(**place, UploadId=made["upload"], MultipartUpload=parts)
    assert zoe.get_object(**place)["Body"].read() == VERSIONS[1]


def change_json(path: Path, **fields: object) -> None:
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


def test_a_synced_folder_goes_on_with_its_login_and_its_choices(cluster: Sharded) -> None:
    """It is a copy with new inodes, as after a restore. Only its path and the URL are adjusted."""
    laptop = laptop_of(cluster, cluster.ok("up"))
    machine, path = cluster.root / "laptop/config/dfs/drive.json", bytes(laptop.folder)
    (token,) = json.loads(machine.read_text())["tokens"].values()
    folder = base64.b64encode(path).decode()
    change_json(machine, url=laptop.url, tokens={laptop.url: token}, folders=[folder])
    change_json(laptop.folder / ".dfs/settings.json", url=laptop.url, added_at=folder)
    machine.chmod(0o600)

    status = laptop.synced()
    assert (status["state"], status["excluded"]) == ("synced", ["excluded"])
    both = {name: name for name in (b"down", b"up", b"later down", b"later up")}
    assert laptop.files() == both
    assert files_below(cluster.mount / HOME) == both | {b"excluded/file": b"excluded/file"}
