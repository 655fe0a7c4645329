"""What Helm makes of values as people write them."""

import shutil
import subprocess
import tomllib
from typing import Any

import pytest
import yaml

from dfs import config
from fuse.csi.volumes import Settings
from tests.kubernetes.images import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("helm"), reason="helm is not installed")


def rendered(values: str) -> dict[tuple[str, str], Any]:
    """Return the objects by kind and name. Raises ValueError with Helm's complaint."""
    command = ["helm", "template", "dfs", ROOT / "packaging/helm/dfs", "--values=-"]
    command.append("--set=image.repository=dfs")
    done = subprocess.run(command, input=values, text=True, capture_output=True, check=False)
    if done.returncode:
        raise ValueError(done.stderr)
    objects = filter(None, yaml.safe_load_all(done.stdout))
    return {(one["kind"], one["metadata"]["name"]): one for one in objects}


@pytest.mark.parametrize("mode", ["0770", "770", "02775", "1777", "'0550'"])
def test_parameters_mean_what_was_written(mode: str) -> None:
    values = (
        f"csi:\n  storageClass:\n    parameters: {{mode: {mode}, files: 1000000, uid: 1000680000}}"
    )
    parameters = rendered(values)["StorageClass", "dfs"]["parameters"]
    assert Settings.of(parameters).mode == int(mode.strip("'"), 8)
    assert (parameters["files"], parameters["uid"]) == ("1000000", "1000680000")


@pytest.mark.parametrize(
    "values", ["csi: {storageClass: {parameters: {mode: 0550}}}", "image: {tag: 0.10}"]
)
def test_a_number_with_two_readings_is_refused(values: str) -> None:
    with pytest.raises(ValueError, match="in quotes"):
        rendered(values)


def test_chunkservers_get_keys_buckets_and_an_authority() -> None:
    objects = rendered("""
        {cluster: 2026, image: {tag: 20261229, pullSecrets: [registry]}, caConfigMap: ours,
         chunkservers: {keysSecret: keys, bucketsSecret: buckets}, search: {replicas: 1}}
    """)
    settings = tomllib.loads(objects["ConfigMap", "dfs-config"]["data"]["chunkserver.toml"])
    pod = objects["StatefulSet", "dfs-chunkserver"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    mounted = {one["mountPath"] for one in container["volumeMounts"]}
    assert {settings["keys_dir"], settings["buckets_dir"]} <= mounted
    assert (settings["cluster"], settings["listen"]) == ("2026", "[::]:7002")
    assert (container["image"], pod["imagePullSecrets"]) == ("dfs:20261229", [{"name": "registry"}])
    assert container["env"][0] == {"name": "SSL_CERT_FILE", "value": "/etc/dfs/ca.crt"}


@pytest.mark.parametrize("secret", ["vault", ""])
def test_only_pods_that_unwrap_keys_get_the_token(secret: str) -> None:
    objects = rendered(f"""
        {{kmsSecret: "{secret}", s3: {{replicas: 1, tlsSecret: tls}}, search: {{replicas: 1}},
          web: {{replicas: 1, tlsSecret: tls}}}}
    """)
    pods = {
        name: one["spec"]["template"]["spec"]
        for (_, name), one in objects.items()
        if "template" in one.get("spec", {})
    }
    volume = {"name": "kms", "secret": {"secretName": "vault", "defaultMode": 0o440}}
    having = {name for name, pod in pods.items() if volume in pod["volumes"]}
    assert having == ({"dfs-admin", "dfs-chunkserver", "dfs-s3"} if secret else set())
    for name in having:
        mount = {"name": "kms", "mountPath": "/kms", "readOnly": True}
        assert mount in pods[name]["containers"][0]["volumeMounts"]
    for name in ("client.toml", "chunkserver.toml"):
        settings = tomllib.loads(objects["ConfigMap", "dfs-config"]["data"][name])
        assert settings.get("kms_file") == ("/kms/kms.toml" if secret else None)


@pytest.mark.parametrize("size", ["50G", "50Gi", str(50 << 30)])
def test_the_mounts_of_a_node_share_a_disk_cache(size: str) -> None:
    objects = rendered(f"diskCache: {{size: {size}}}")
    table = tomllib.loads(objects["ConfigMap", "dfs-config"]["data"]["client.toml"])
    settings = config.from_table(config.Client, table, "client.toml")
    pod = objects["DaemonSet", "dfs-csi-mounts"]["spec"]["template"]["spec"]
    assert settings.cache_dir_bytes == 50 << 30
    assert {"name": "cache", "mountPath": settings.cache_dir} in pod["containers"][0][
        "volumeMounts"
    ]
    assert pod["volumes"][-1]["hostPath"]["path"] == "/var/cache/dfs-csi"


SHARDED = """
    {masters: {ids: [1, 4, 3]}, chunkservers: {replicas: 7, size: 1Ti, keysSecret: keys},
     shards: [{number: 2, region: eu, chunkservers: {size: 2Ti}}, {number: 1}]}
"""


def test_a_further_shard_has_its_own_servers_in_its_region() -> None:
    objects = rendered(SHARDED)
    files = objects["ConfigMap", "dfs-config"]["data"]
    master = tomllib.loads(files["shard2-master.toml"])
    server = tomllib.loads(files["shard2-chunkserver.toml"])
    assert (master["shard"], master["region"]) == (server["shard"], server["region"]) == (2, "eu")
    assert list(master["masters"]) == ["1", "2", "3"]
    assert server["masters"] == list(master["masters"].values())
    assert server["masters"][0].startswith("dfs-shard2-master-0.dfs-shard2-master.")
    assert "region" not in tomllib.loads(files["shard1-master.toml"])
    spec = objects["StatefulSet", "dfs-shard2-chunkserver"]["spec"]
    claim = spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"]
    assert (spec["replicas"], claim, server["keys_dir"]) == (3, "2Ti", "/keys")
    assert spec["template"]["spec"]["nodeSelector"] == {"topology.kubernetes.io/region": "eu"}
    job = objects["Job", "dfs-add-shards"]["spec"]["template"]["spec"]["containers"][0]
    assert f" 2 {' '.join(server['masters'])}\n" in job["command"][-1]


def test_a_new_shard_replaces_no_pod() -> None:
    before, after = rendered(SHARDED.partition(",\n")[0] + "}"), rendered(SHARDED)
    for name, one in before.items():
        if "template" in one.get("spec", {}):
            assert after[name] == one


@pytest.mark.parametrize(
    "values",
    [
        "shards: [{region: eu}]",
        "shards: [{number: 49}]",
        "shards: [{number: 1}, {number: 1}]",
        "{shards: [{number: 1}], externalMasters: ['a:1'], cluster: a, keySecret: a}",
    ],
)
def test_impossible_shards_are_refused(values: str) -> None:
    with pytest.raises(ValueError, match="`shards`"):
        rendered(values)
