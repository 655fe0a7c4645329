# docs/operate/kubernetes.md describes the installation.

image:
  repository: "" # where you have pushed the image of packaging/Containerfile
  tag: "" # the chart's version
  pullPolicy: IfNotPresent
  pullSecrets: []

cluster: "" # the name of the dfs cluster; by default that of the release
keySecret: "" # a Secret with the cluster's key under `key`; by default one is made, and kept
externalMasters: [] # HOST:PORT of a cluster outside; then no masters and chunkservers are installed
clusterDomain: cluster.local
oneNode: false # for trying: servers may share a node, so the loss of that node loses the data
clientConfig: "" # more lines for client.toml
listenHost: "[::]" # IPv6 and IPv4, or IPv4 alone on nodes without IPv6
caConfigMap: "" # a ConfigMap with further certificate authorities under `ca.crt`
kmsSecret: "" # a Secret with `kms.toml` and its token, for chunkservers, S3 gateways and the admin pod
env: [] # for servers, gateways and the admin pod, such as [{name: HTTPS_PROXY, value: "http://proxy:3128"}]

diskCache:
  size: "" # such as 50G: a cache of file data on each node for its volumes, and in each gateway's pod
  hostPath: /var/cache/dfs-csi # of the nodes' caches

masters:
  ids: [1, 2, 3] # by pod. A master that has lost its disk needs a new id.
  size: 60Gi # see docs/operate/hardware.md; counts at the installation only, as for chunkservers
  storageClass: "" # of its disk, which should be local; by default the default class
  config: "" # more lines for master.toml
  resources: {requests: {cpu: 250m, memory: 512Mi}}
  nodeSelector: {}
  tolerations: []

chunkservers:
  replicas: 3
  size: 100Gi # for the files, the trash and the snapshots
  storageClass: ""
  zoneLabel: topology.kubernetes.io/zone # of nodes
  config: "" # more lines for chunkserver.toml
  keysSecret: "" # a Secret with the NAME.key of each encrypted storage class
  bucketsSecret: "" # a Secret with the NAME.toml of each outside bucket
  resources: {requests: {cpu: 250m, memory: 512Mi}}
  nodeSelector: {}
  tolerations: []

region: "" # of these servers, which are shard 0
regionLabel: topology.kubernetes.io/region # servers with a region run only on nodes with this label; "": anywhere
# Further shards, such as [{number: 1, region: eu, chunkservers: {replicas: 5}}]. Their `masters` and
# `chunkservers` inherit the settings above, except for `ids` and `replicas`.
shards: []

web:
  replicas: 0
  args: [] # of `dfs web run`, such as [--proxy=10.0.0.0/8, --url=https://files.example.org]
  tlsSecret: "" # or HTTPS in the gateway itself
  resources: {requests: {cpu: 100m, memory: 256Mi}}

s3:
  replicas: 0
  args: [] # of `dfs s3 run`, such as [--trusted-proxy=10.0.0.0/8] behind a balancer with HTTPS
  tlsSecret: "" # or HTTPS in the gateway itself
  resources: {requests: {cpu: 100m, memory: 256Mi}}

search:
  replicas: 0 # its index is built anew in each new pod
  args: []
  resources: {requests: {cpu: 100m, memory: 256Mi}}

csi:
  enabled: true
  name: csi.dfs
  root: /volumes # in dfs
  kubeletDir: /var/lib/kubelet # its --root-dir, not a link to it. MicroK8s: /var/snap/microk8s/common/var/lib/kubelet
  nodeSelector: {}
  sidecars: # an empty one is left out
    provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
    resizer: registry.k8s.io/sig-storage/csi-resizer:v2.2.1
    snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0 # only if the cluster has VolumeSnapshots
  storageClass:
    name: dfs # "" for none
    reclaimPolicy: Delete
    parameters: {} # Kubernetes refuses a change: delete the StorageClass before the upgrade
    mountOptions: []

monitoring:
  enabled: false # a PodMonitor and a PrometheusRule, for the Prometheus Operator
  labels: {} # by which your Prometheus selects them
