"""A real Kubernetes: its control plane beside the test, and a kubelet on each of some machines."""

import json
import secrets
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.packaging.machines import LAYERS, Machine, run
from tests.waiting import pause, until

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "coredns")
PROGRAMS += ("kubelet", "kubectl", "helm", "containerd")
HERE, SERVICE, PATIENCE_S = "10.0.0.254", "10.96.0.1", 600.0
CONTAINERD = """version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:test"
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [HERE],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "enforceNodeAllocatable": [],
    "imageGCHighThresholdPercent": 100,
    **dict.fromkeys(("cgroupsPerQOS", "failSwapOn", "makeIPTablesUtilChains"), False),
    "localStorageCapacityIsolation": False,
}
# The kubelet insists on these, and must not change those of the real machine.
SETTINGS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10}
SETTINGS |= {"kernel/panic_on_oops": 1, "kernel/keys/root_maxkeys": 10**6}
SETTINGS |= {"kernel/keys/root_maxbytes": 25 * 10**6}


class Kubernetes:
    def __init__(self) -> None:
        self.work, self.config = LAYERS / "control", LAYERS / "control/config"
        self.work.mkdir()
        for address in (f"{HERE}/24", f"{SERVICE}/32"):
            run("ip", "address", "add", address, "dev", "bridge")
        run("ip", "link", "set", "lo", "up")
        token, key = secrets.token_hex(), self.work / "accounts.key"
        (self.work / "tokens").write_text(f"{token},admin,1,system:masters\n")
        run("openssl", "genrsa", "-out", key)
        server = {"server": f"https://{HERE}", "insecure-skip-tls-verify": True}
        named = {"clusters": {"cluster": server}, "users": {"user": {"token": token}}}
        named["contexts"] = {"context": {"cluster": "test", "user": "test"}}
        lists = {kind: [{"name": "test"} | value] for kind, value in named.items()}
        self.config.write_text(json.dumps({"current-context": "test"} | lists))
        self.config.chmod(0o600)
        self._start_control_plane(key)

    def start(self, program: object, *options: str) -> None:
        """It ends with the test's namespaces."""
        with (self.work / f"{Path(str(program)).name}.log").open("w") as log:
            subprocess.Popen([str(program), *options], stdout=log, stderr=log, cwd=self.work)

    def _start_control_plane(self, key: Path) -> None:
        self.start("etcd")
        self.start(
            "kube-apiserver",
            *("--etcd-servers=http://127.0.0.1:2379", "--secure-port=443", "--cert-dir=."),
            *(f"--advertise-address={HERE}", "--service-cluster-ip-range=10.96.0.0/24"),
            *("--token-auth-file=tokens", "--authorization-mode=RBAC", "--allow-privileged"),
            *(f"--service-account-{name}-file={key}" for name in ("key", "signing-key")),
            *("--service-account-issuer=test", "--kubelet-preferred-address-types=InternalIP"),
        )
        self.until(lambda: self.attempt("get", "--raw=/readyz").returncode == 0)
        common = f"--kubeconfig={self.config}", "--leader-elect=false"
        accounts = f"--service-account-private-key-file={key}", "--root-ca-file=apiserver.crt"
        self.start("kube-controller-manager", *common, *accounts)
        self.start("kube-scheduler", *common)
        names = f"kubernetes cluster.local {{\nkubeconfig {self.config}\n}}"
        (self.work / "Corefile").write_text(f".:53 {{\nbind {HERE}\n{names}\n}}\n")
        self.start("coredns")

    def install(self, machine: Machine, archives: Path) -> None:
        """Make the machine a node."""
        shutil.copy(str(shutil.which("kubelet")), machine.root / "usr/local/bin")
        shutil.copy(self.config, machine.root / "root/config")
        shutil.copytree(archives, machine.root / "root/images")
        machine.write("/etc/containerd/config.toml", CONTAINERD)
        machine.write("/root/kubelet.json", json.dumps(KUBELET))
        addresses = {"type": "host-local", "subnet": f"10.1.{machine.number}.0/24"}
        addresses |= {"dataDir": "/run/cni", "routes": [{"dst": "0.0.0.0/0"}]}
        network = {"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "isGateway": True}
        machine.write("/etc/cni/net.d/10-pods.conf", json.dumps(network | {"ipam": addresses}))
        for name, value in SETTINGS.items():
            machine.write(f"/root/settings/{name}", f"{value}\n")
        run("ip", "route", "add", addresses["subnet"], "via", f"10.0.0.{machine.number}")
        self.join(machine)

    def join(self, machine: Machine) -> None:
        """Start the node's programs, as after each boot."""
        number, forward = machine.number, "echo 1 >/proc/sys/net/ipv4/ip_forward"
        for where in ((), ("nsenter", f"--net=/run/netns/to{number}")):
            run(*where, "sh", "-c", forward)
        machine.do(f"""
            ip route add default via {HERE}
            for name in {" ".join(SETTINGS)}; do mount --bind settings/$name /proc/sys/$name; done
            mkfifo /dev/kmsg; systemd-run sh -c 'exec sleep inf <>/dev/kmsg'
            mkdir -p /var/lib/containerd; mount -t tmpfs tmpfs /var/lib/containerd
            systemd-run -p Type=notify -p Delegate=yes -p KillMode=process containerd
            for image in images/*; do ctr -n k8s.io images import $image; done
            systemd-run kubelet --config=/root/kubelet.json --kubeconfig=/root/config \\
                --node-ip=10.0.0.{number} --node-labels=topology.kubernetes.io/zone=zone-{number}
        """)
        ready = "wait", "--for=condition=Ready", f"node/machine-{number}"
        self.until(lambda: self.attempt(*ready).returncode == 0)

    def attempt(self, *words: object, text: str = "") -> subprocess.CompletedProcess[str]:
        command = ["kubectl", f"--kubeconfig={self.config}", f"--cache-dir={self.work}/cache"]
        command += map(str, words)
        return subprocess.run(command, input=text, text=True, capture_output=True, check=False)

    def kubectl(self, *words: object, text: str = "") -> str:
        done = self.attempt(*words, text=text)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout.strip()

    def get(self, *words: str) -> Any:
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def apply(self, kind: str, name: str, api: str = "v1", **fields: object) -> None:
        made = {"apiVersion": api, "kind": kind, "metadata": {"name": name}} | fields
        self.kubectl("apply", "--filename=-", text=json.dumps(made))

    def helm(self, *words: object) -> str:
        return run("helm", f"--kubeconfig={self.config}", *words)

    def until(self, condition: Callable[[], object]) -> None:
        until(lambda: condition() or pause(1), PATIENCE_S)

    def tell(self) -> None:
        for words in (("get", "pods,pvc", "-o", "wide"), ("events", "--types=Warning")):
            print(self.attempt(*words).stdout[-6000:])
        for pod in self.attempt("get", "pods", "-o", "name").stdout.split():
            print(f"--- {pod}\n{self.attempt('logs', pod, '--all-containers', '--tail=12').stdout}")
