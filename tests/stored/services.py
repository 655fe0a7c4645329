"""Makes `COMMIT-services.tar.xz`: two shards, an erasure code, buckets and a sync client.

    python -m tests.stored.services COMMIT

Each shard has one master and three chunkservers. `laptop/` has the sync client's folder and
settings. `made.json` has the keys and ids that the cluster gave out.
"""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

import boto3

from dfs.local import state
from dfs.local.layout import Root
from tests.drive.laptops import Laptop
from tests.shards.real import Sharded
from tests.stored.cluster import FACTS, HERE, HOME, LOGIN, facts, fill, made_by, store
from tests.support.s3_keys import policy_of, statement

MADE, UID = "made.json", 4711
SERVERS = ("--masters", 1, "--chunkservers", 3, "--shards", 2)
CODED = b"".join(b"line %d of a coded file\n" % (number % 997) for number in range(40_000))
VERSIONS = (b"first", b"second version\n" * 8000, b"third")
POLICY = policy_of(statement("s3:GetObject", "public/*", Principal="*"))
TREES = ("coded", "far")  # whose `facts` are stored


def place_second_shard(cluster: Sharded, base_port: int) -> None:
    """Have `dfs local up` give it these ports."""
    root, wanted = Root(str(cluster.root)).of_shard(1), state.State("local", 0, 1, 3)
    wanted.take_ports(base_port)
    Path(root.path).mkdir(parents=True, exist_ok=True)
    state.save(root, wanted)


def s3_client(cluster: Sharded, *key: str, service: str = "s3", **options: Any) -> Any:
    (address,) = [one["address"] for one in cluster.processes(0) if one["role"] == "s3"]
    session = boto3.Session(*key, region_name="us-east-1")
    return session.client(service, endpoint_url=f"http://{address}", **options)


def create_key(cluster: Sharded, *options: object) -> tuple[str, str]:
    made = cluster.json("s3", "key", "create", "--uid", UID, *options)
    return made["access_key"], made["secret_key"]


def code_and_spread(cluster: Sharded) -> None:
    """A pack with the code 2+1, and a volume with a quota and a snapshot on shard 1."""
    with (cluster.root / "master-1.toml").open("a") as config:
        config.write("\n[limits]\ncoded_pack_bytes = 1024\n")  # smaller packs get copies
    cluster.replace("master", 1, cluster.source)
    (cluster.mount / "coded").mkdir()
    cluster.run("class", "create", "archive", "--code", "2+1", "--force")
    cluster.run("class", "set", "archive", "/coded")
    (cluster.mount / "coded/file").write_bytes(CODED)
    cluster.run("sync", cluster.mount)
    cluster.run("class", "apply", "/coded")
    cluster.run("volume", "create", "/far", "--shard", 1)
    cluster.run("quota", "set", "/far", "--files", 100)
    fill(cluster.mount / "far")
    cluster.run("sync", cluster.mount)
    cluster.run("snapshot", "create", "first")
    (cluster.mount / "far/small").write_bytes(b"after the snapshot")


def fill_buckets(cluster: Sharded) -> dict[str, Any]:
    """Versions, a delete marker, tags, a policy, an unfinished upload, and a read-only key."""
    cluster.run("user", "create", "zoe", "--uid", UID)
    made: dict[str, Any] = {
        "key": create_key(cluster),
        "reader": create_key(cluster, "--read-only"),
    }
    zoe, place = s3_client(cluster, *made["key"]), {"Bucket": "versions", "Key": "a/key"}
    for bucket in ("versions", "public"):
        zoe.create_bucket(Bucket=bucket)
    zoe.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    about = {"Metadata": {"colour": "blue"}, "Tagging": "team=a", "ContentType": "text/x-offer"}
    answers = [zoe.put_object(**place, Body=body, **about) for body in VERSIONS]
    made["versions"] = [[one["VersionId"], one["ETag"]] for one in answers]
    made["marker"] = zoe.delete_object(**place)["VersionId"]
    zoe.put_bucket_policy(Bucket="public", Policy=POLICY)
    zoe.put_object(Bucket="public", Key="open", Body=b"for all")
    upload = {"Bucket": "public", "Key": "parts"}
    made["upload"] = zoe.create_multipart_upload(**upload)["UploadId"]
    part = zoe.upload_part(**upload, UploadId=made["upload"], PartNumber=1, Body=VERSIONS[1])
    made["part"] = part["ETag"]
    return made


def laptop_of(cluster: Sharded, printed: str) -> Laptop:
    """The first account's device. `printed` is from `dfs local up`."""
    (url,) = re.findall(r"DFS_WEB_URL=(\S+)", printed)
    token = json.loads((cluster.root / LOGIN).read_text())["token"]
    laptop = Laptop(cluster.root / "laptop", (url, token))
    if cluster.source:
        laptop.variables |= {"PYTHONPATH": str(cluster.source), "PYTHONSAFEPATH": "1"}
    return laptop


def sync_and_change(cluster: Sharded, laptop: Laptop) -> None:
    """A synced folder with an excluded one, and on each side a file that is not synced yet."""

    def add_to_home(name: str) -> None:
        (home / name).write_text(name)
        os.chown(home / name, home.stat().st_uid, home.stat().st_gid)
        cluster.run("sync", cluster.mount)

    home = cluster.mount / HOME
    (home / "excluded").mkdir()
    add_to_home("excluded/file")
    add_to_home("down")
    laptop.begin("laptop", f"/{HOME}", "--exclude", "excluded")
    (laptop.folder / "up").write_text("up")
    laptop.ok("run", "--once")
    (laptop.folder / "later up").write_text("later up")
    add_to_home("later down")


def make(commit: str) -> None:
    with made_by(commit) as cluster:
        root, mount = cluster.root, cluster.mount
        place_second_shard(cluster, cluster.base_port + state.PORTS)
        printed = cluster.ok("up", *SERVERS, "--s3", "--web", "--mount", mount)
        code_and_spread(cluster)
        (root / MADE).write_text(json.dumps(fill_buckets(cluster), indent=1))
        sync_and_change(cluster, laptop_of(cluster, printed))
        (root / FACTS).write_text(json.dumps({top: facts(mount / top) for top in TREES}, indent=1))
        cluster.ok("down")
        servers = "master-1/state.mdb", *(f"chunkserver-{id}" for id in (1, 2, 3))
        names = *servers, *(f"shard-1/{one}" for one in servers), "laptop", MADE, FACTS, LOGIN
        store(root, HERE / f"{commit}-services.tar.xz", names)


if __name__ == "__main__":
    make(sys.argv[1])
