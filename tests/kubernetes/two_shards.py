"""two_shards.py ARCHIVES: installs the chart with two regions, a node each, and uses both."""

import json
import sys
from pathlib import Path

from tests.kubernetes.story import CHART, WAIT, Story, play

REGIONS = {1: "us", 2: "eu"}  # of the machines
CHUNKSERVERS = 2  # in each shard
SAMPLE = "/usr/bin/bash"  # large enough to be stored in chunks


def helm_installs_each_shard_in_its_region(story: Story) -> None:
    story.k.apply(
        "StorageClass",
        "local",
        "storage.k8s.io/v1",
        provisioner="kubernetes.io/no-provisioner",
        volumeBindingMode="WaitForFirstConsumer",  # or a pod may get a disk in the other region
    )
    for number, region in REGIONS.items():
        story.disks(number, (f"{region}-{disk}" for disk in range(1 + CHUNKSERVERS)), "local")
        label = f"topology.kubernetes.io/region={region}"
        story.k.kubectl("label", f"node/machine-{number}", label)
    small = {"size": "1Gi", "storageClass": "local", "resources": None}
    servers = {"masters": small | {"ids": [1]}, "chunkservers": small | {"replicas": CHUNKSERVERS}}
    servers["masters"]["config"] = f"limits.chunk_replicas = {CHUNKSERVERS}"
    values = story.values(region="us", shards=[{"number": 1, "region": "eu"} | servers], **servers)
    story.k.helm("install", "dfs", CHART, values, "--wait", WAIT)
    shards = json.loads(story.dfs("shard", "list", "--json"))
    assert [(one["shard"], one["region"]) for one in shards] == [(0, "us"), (1, "eu")], shards
    pods = story.k.get("pods", "--selector=shard=1")["items"]
    assert [pod["spec"]["nodeName"] for pod in pods] == ["machine-2"] * (1 + CHUNKSERVERS)


def a_pod_writes_to_a_volume_in_the_other_region(story: Story) -> None:
    story.dfs("volume", "create", "/shared", "--region", "eu")
    story.dfs("put", SAMPLE, "/shared/sample")
    story.claim_directory("shared")
    story.pod("reader", 2, "shared", "sleep", "infinity")
    story.writer("one", 1)
    story.all_go_on()


def nothing_is_lost_when_the_shards_master_is_replaced(story: Story) -> None:
    story.k.kubectl("delete", "pod", "dfs-shard1-master-0")
    story.settled()
    story.k.kubectl("delete", "pod", "one")
    story.has_lost_nothing("one")
    story.k.kubectl("exec", "reader", "--", "cmp", SAMPLE, "/data/sample")


def an_upgrade_keeps_the_known_shard_and_all_pods(story: Story) -> None:
    before = story.uids()
    story.k.helm("upgrade", "dfs", CHART, "--reuse-values", "--wait", WAIT)
    assert story.uids() == before
    story.dfs("fsck")


STEPS = (
    helm_installs_each_shard_in_its_region,
    a_pod_writes_to_a_volume_in_the_other_region,
    nothing_is_lost_when_the_shards_master_is_replaced,
    an_upgrade_keeps_the_known_shard_and_all_pods,
)

if __name__ == "__main__":
    play(STEPS, Path(sys.argv[1]))
