"""story.py ARCHIVES [SIDECARS]: installs the chart on two nodes, and disturbs pods that write."""

import json
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from tests.kubernetes.cluster import Kubernetes
from tests.kubernetes.images import ROOT, SIDECARS
from tests.packaging import machines
from tests.packaging.machines import Machine, run

CHART, HOST = ROOT / "packaging/helm/dfs", "kubernetes.io/hostname"
WAIT = "--timeout=15m"
SNAPSHOTS = "snapshot.storage.k8s.io"


class Story:
    def __init__(self, on: dict[int, Machine], archives: Path, sidecars: Path | None) -> None:
        self.on, self.k, self.sidecars = on, Kubernetes(), sidecars
        self.writers = dict[str, Machine]()
        for machine in on.values():
            machine.do("mkdir -m 777 /srv/progress")
            self.k.install(machine, archives)
        code = Path(__file__).with_name("writer.py").read_text()
        self.k.apply("ConfigMap", "code", data={"writer.py": code})
        if sidecars:
            self.k.kubectl("apply", f"--filename={sidecars}/crds")
            self.k.start(sidecars / "snapshot-controller", f"--kubeconfig={self.k.config}")

    def dfs(self, *words: object) -> str:
        return self.k.kubectl("exec", "deploy/dfs-admin", "--", "dfs", *words)

    def values(self, **more: object) -> str:
        images = {name: f"localhost/{name}:test" * bool(self.sidecars) for name in SIDECARS}
        server = {"nodeSelector": {HOST: "machine-1"}, "size": "1Gi", "resources": None}
        values = {"image": {"repository": "localhost/dfs", "tag": "test"}, "oneNode": True}
        values |= {"masters": server, "chunkservers": server, "csi": {"sidecars": images}}
        (path := self.k.work / "values.json").write_text(json.dumps(values | more))
        return f"--values={path}"

    def the_api_server_accepts_every_object(self) -> None:
        """Those of the Prometheus Operator get definitions without a schema."""
        for kind in ("PodMonitor", "PrometheusRule"):
            schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
            version = {"name": "v1", "served": True, "storage": True}
            spec = {"group": "monitoring.coreos.com", "scope": "Namespaced"}
            spec |= {"names": {"kind": kind, "plural": f"{kind.lower()}s"}}
            spec |= {"versions": [version | {"schema": {"openAPIV3Schema": schema}}]}
            name, api = f"{kind.lower()}s.{spec['group']}", "apiextensions.k8s.io/v1"
            self.k.apply("CustomResourceDefinition", name, api, spec=spec)
        gateway = {"replicas": 2, "tlsSecret": "tls"}
        everything = {"web": gateway, "s3": gateway, "search": {"replicas": 1}, "oneNode": False}
        everything |= {"monitoring": {"enabled": True}, "csi": {}}
        everything |= {"region": "us", "shards": [{"number": 1, "region": "eu"}]}
        known = [f"--api-versions={SNAPSHOTS}/v1"] * bool(self.sidecars)
        for more in (everything, {"externalMasters": ["a:1"], "cluster": "a", "keySecret": "a"}):
            self.k.helm("lint", "--quiet", CHART, self.values(**more))
            text = self.k.helm("template", "dfs", CHART, self.values(**more), *known)
            self.k.kubectl("apply", "--dry-run=server", "--validate=strict", "-f-", text=text)

    def disks(self, machine: int, names: Iterable[object], storage_class: str = "") -> None:
        for number in names:
            self.on[machine].do(f"mkdir /srv/disk-{number}")
            host = {"key": HOST, "operator": "In", "values": [f"machine-{machine}"]}
            node = {"matchExpressions": [host]}
            spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]}
            spec |= {"local": {"path": f"/srv/disk-{number}"}, "storageClassName": storage_class}
            spec |= {"nodeAffinity": {"required": {"nodeSelectorTerms": [node]}}}
            self.k.apply("PersistentVolume", f"disk-{number}", spec=spec)

    def helm_install_gives_a_safe_cluster(self) -> None:
        self.disks(1, range(7))
        self.k.kubectl("cordon", "machine-2")
        self.k.helm("install", "dfs", CHART, self.values(**self.gateways), "--wait", WAIT)
        self.k.kubectl("uncordon", "machine-2")
        status = self.dfs("status", "--check")
        assert ("SAFE" in status, self.dfs("node", "list").count("zone-1")) == (True, 3), status

    gateways = {"web": {"replicas": 1, "args": ["--proxy=10.0.0.0/8"]}}  # noqa: RUF012
    gateways |= {
        "s3": {"replicas": 1, "args": ["--trusted-proxy=10.0.0.0/8"]},
        "search": {"replicas": 1},
    }

    def claim(self, name: str, size: str = "1Gi", **more: object) -> None:
        spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": size}}}
        self.k.apply("PersistentVolumeClaim", name, spec=spec | {"storageClassName": "dfs"} | more)

    def pod(self, name: str, node: int, claim: str, *command: str, waits: bool = True) -> None:
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
        volumes += [{"name": "progress", "hostPath": {"path": "/srv/progress"}}]
        volumes += [{"name": "code", "configMap": {"name": "code"}}]
        mounts = [{"name": one["name"], "mountPath": f"/{one['name']}"} for one in volumes]
        container = {"name": "it", "image": "localhost/dfs:test", "command": command}
        spec = {"nodeName": f"machine-{node}", "restartPolicy": "Never", "volumes": volumes}
        spec |= {"securityContext": {"runAsUser": 1000 + node, "fsGroup": 4711}}
        self.k.apply(
            "Pod", name, spec=spec | {"containers": [container | {"volumeMounts": mounts}]}
        )
        if waits:
            self.k.kubectl("wait", "--for=condition=Ready", f"pod/{name}", WAIT)

    def a_read_write_once_volume_moves_only_when_it_is_free(self) -> None:
        self.static("once", "ReadWriteOnce")
        self.pod("first", 1, "once", "sleep", "infinity")
        self.k.kubectl("exec", "first", "--", "cp", "/etc/ssl/certs/ca-certificates.crt", "/data/a")
        self.pod("second", 2, "once", "sleep", "infinity", waits=False)
        self.k.until(lambda: "node machine-1 has" in self.k.kubectl("events", "--for=pod/second"))
        self.k.kubectl("delete", "pod/first", "--grace-period=1")
        self.k.kubectl("wait", "--for=condition=Ready", "pod/second", WAIT)
        self.k.kubectl("exec", "second", "--", "test", "-s", "/data/a")
        self.k.kubectl("delete", "pod/second", "--grace-period=1")

    def another_size_only_warns(self) -> None:
        notes = self.k.helm(
            "upgrade", "dfs", CHART, "--reuse-values", "--set=chunkservers.size=2Gi"
        )
        assert "chunkservers still claim 1Gi" in notes, notes

    def writer(self, name: str, node: int) -> None:
        script = 'umask 002; exec python3 /code/writer.py "$0"'
        self.pod(name, node, "shared", "sh", "-c", script, name)
        self.writers[name] = self.on[node]

    def progress(self, name: str) -> list[str]:
        path = self.writers[name].root / "srv/progress" / name
        return (path.read_text().split() if path.exists() else []) or ["0"]

    def all_go_on(self) -> None:
        for name in self.writers:
            before = int(self.progress(name)[0])

            def has_gone_on(name: str = name, before: int = before) -> bool:
                assert self.k.get("pod", name)["status"]["phase"] == "Running", name
                return int(self.progress(name)[0]) > before + 5

            self.k.until(has_gone_on)

    def has_lost_nothing(self, name: str) -> None:
        rounds, end = self.progress(name)
        self.k.kubectl("exec", "reader", "--", "python3", "/code/writer.py", name, rounds)
        print(f"{name}: {rounds} rounds, {end}")
        del self.writers[name]

    def two_pods_write_to_one_volume(self) -> None:
        if self.sidecars:
            self.claim("shared")
        else:
            self.static("shared")
        self.pod("reader", 1, "shared", "sleep", "infinity")
        self.writer("one", 1)
        self.writer("two", 2)
        self.all_go_on()
        seen = "stat -c %g /data/log; ls /data/.snapshots /etc/dfs/key 2>&1 | wc -l; df -h /data"
        group, missing, *space = self.k.kubectl("exec", "one", "--", "sh", "-c", seen).split()
        assert (group, missing, "1.0G" in space) == ("4711", "2", True), space

    def static(self, name: str, mode: str = "ReadWriteMany") -> None:
        self.dfs("mkdir", f"/{name}")
        self.dfs("quota", "set", f"/{name}", "--bytes", "1G")
        self.claim_directory(name, mode)

    def claim_directory(self, name: str, mode: str = "ReadWriteMany") -> None:
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": [mode]}
        spec |= {"csi": {"driver": "csi.dfs", "volumeHandle": f"/{name}"}}
        self.k.apply("PersistentVolume", name, spec=spec)
        self.claim(name, storageClassName="", volumeName=name, accessModes=[mode])

    def settled(self) -> None:
        for kind in ("daemonsets", "statefulsets", "deployments"):
            for name in self.k.kubectl("get", kind, "--output=name").split():
                self.k.kubectl("rollout", "status", name, WAIT)
        self.k.kubectl("wait", "--for=condition=Ready", "pods", "--selector=dfs-job", WAIT)
        self.all_go_on()

    def the_driver_a_master_and_a_chunkserver_are_deleted(self) -> None:
        for component in ("csi-node", "csi-mounts"):
            self.k.kubectl("delete", "pods", f"--selector=app.kubernetes.io/component={component}")
            self.settled()
        masters = json.loads(self.dfs("status", "--json"))
        self.k.kubectl(
            "delete", "pod", f"dfs-master-{masters['leader']['master'] - 1}", "dfs-chunkserver-1"
        )
        self.settled()

    def a_mounts_process_is_killed(self) -> None:
        self.on[2].do("kill -9 $(ps -eo pid,args | awk '/dfs [m]ount of the volume/ {print $1}')")
        self.all_go_on()

    def uids(self) -> set[str]:
        return {one["metadata"]["uid"] for one in self.k.get("pods", "-l", "dfs-job")["items"]}

    def an_upgrade_replaces_every_pod(self) -> None:
        before, values = self.uids(), self.values(clientConfig="# another", **self.gateways)
        self.k.kubectl("cordon", "machine-2")
        self.k.helm("upgrade", "dfs", CHART, values, "--wait", WAIT)
        self.k.until(lambda: not self.uids() & before)
        self.settled()
        self.k.kubectl("uncordon", "machine-2")
        self.dfs("status", "--check")

    def a_node_is_drained(self) -> None:
        self.k.kubectl("drain", "machine-2", "--ignore-daemonsets", "--force", WAIT)
        self.has_lost_nothing("two")
        self.k.kubectl("uncordon", "machine-2")
        self.k.kubectl("delete", "pod", "one")
        self.has_lost_nothing("one")

    def volumes_grow_and_are_copied_and_deleted(self) -> None:
        self.static("by-hand", "ReadOnlyMany")
        self.pod("by-hand", 1, "by-hand", "sleep", "infinity")
        assert "Read-only" in self.k.attempt("exec", "by-hand", "--", "touch", "/data/a").stderr
        if not self.sidecars:
            return
        self.claim("shared", "2Gi")
        self.k.until(lambda: "2.0G" in self.k.kubectl("exec", "reader", "--", "df", "-h", "/data"))
        source = {
            "source": {"persistentVolumeClaimName": "shared"},
            "volumeSnapshotClassName": "dfs",
        }
        self.k.apply("VolumeSnapshot", "first", f"{SNAPSHOTS}/v1", spec=source)
        snapshot = {"apiGroup": SNAPSHOTS, "kind": "VolumeSnapshot", "name": "first"}
        clone = {"kind": "PersistentVolumeClaim", "name": "shared"}
        for name, origin in (("restored", snapshot), ("clone", clone)):
            self.claim(name, "2Gi", dataSource=origin)
            self.pod(name, 1, name, "sleep", "infinity")
            self.k.kubectl("exec", name, "--", "test", "-s", "/data/two.log")
            self.k.kubectl("delete", f"pod/{name}", f"pvc/{name}", "--grace-period=1")
        self.k.kubectl("delete", "volumesnapshot", "first")
        self.k.until(lambda: len(self.dfs("ls", "/volumes").split()) == 1)

    def a_master_gets_a_new_disk(self) -> None:
        before, address = self.uids(), "dfs-master-1.dfs-master.default.svc.cluster.local:7001"
        self.dfs("master", "remove", 2)
        self.k.helm("upgrade", "dfs", CHART, "--reuse-values", "--set=masters.ids={1,4,3}")
        self.k.kubectl("delete", "pvc/data-dfs-master-1", "pod/dfs-master-1")
        add = "exec", "deploy/dfs-admin", "--", "dfs", "master", "add", 4, address
        self.k.until(lambda: self.k.attempt(*add).returncode == 0)
        self.settled()
        assert len(before - self.uids()) == 1

    def a_shard_is_added_in_its_region(self) -> None:
        self.disks(2, ("eu-master", "eu-1", "eu-2", "eu-3"))
        self.k.kubectl("label", "node/machine-2", "topology.kubernetes.io/region=eu")
        before, there = self.uids(), {"nodeSelector": {HOST: "machine-2"}}
        shard = {"number": 1, "region": "eu", "masters": there | {"ids": [1]}}
        shard |= {"chunkservers": there}
        values = f"--set-json=shards={json.dumps([shard])}"
        self.k.helm("upgrade", "dfs", CHART, "--reuse-values", values, "--wait", WAIT)
        assert before <= self.uids()
        shards = json.loads(self.dfs("shard", "list", "--json"))
        assert [(one["shard"], one["region"]) for one in shards] == [(0, None), (1, "eu")], shards
        self.dfs("volume", "create", "/clinic", "--region", "eu")
        self.dfs("put", "/usr/bin/bash", "/clinic/file")
        self.k.kubectl("delete", "pod", "dfs-shard1-master-0")
        self.settled()
        compare = "dfs cat /clinic/file | cmp - /usr/bin/bash"
        self.k.kubectl("exec", "deploy/dfs-admin", "--", "sh", "-c", compare)

    def a_node_shuts_down(self) -> None:
        """Writes that cannot be passed on any more wait on its disk until it is back."""
        self.writer("three", 2)
        self.all_go_on()
        self.on[2].shut_down()
        self.on[2].wait_until_off()
        rounds = int(self.progress("three")[0])
        self.on[2].switch_on()
        self.k.join(self.on[2])
        self.k.kubectl("delete", "pod", "three", "--ignore-not-found")
        check = "exec", "reader", "--", "python3", "/code/writer.py", "three", rounds, "--at-least"
        self.k.until(lambda: self.k.attempt(*check).returncode == 0)
        del self.writers["three"]
        self.dfs("fsck")


STEPS = (
    Story.the_api_server_accepts_every_object,
    Story.helm_install_gives_a_safe_cluster,
    Story.another_size_only_warns,
    Story.two_pods_write_to_one_volume,
    Story.a_read_write_once_volume_moves_only_when_it_is_free,
    Story.the_driver_a_master_and_a_chunkserver_are_deleted,
    Story.a_mounts_process_is_killed,
    Story.an_upgrade_replaces_every_pod,
    Story.a_node_is_drained,
    Story.volumes_grow_and_are_copied_and_deleted,
    Story.a_master_gets_a_new_disk,
    Story.a_node_shuts_down,
    Story.a_shard_is_added_in_its_region,
)


def play(steps: Iterable[Callable[[Story], None]], archives: Path, sidecars: str = "") -> None:
    with machines.made((1, 2), keeps="mknod") as on:
        story = Story(on, archives, Path(sidecars) if sidecars else None)
        try:
            for step in steps:
                print(run("date", "+%T"), step.__name__.replace("_", " "))
                step(story)
        except BaseException:
            story.k.tell()
            raise


def main(archives: str, sidecars: str = "", *only: str) -> None:
    play([step for step in STEPS if not only or step.__name__ in only], Path(archives), sidecars)


if __name__ == "__main__":
    main(*sys.argv[1:])
