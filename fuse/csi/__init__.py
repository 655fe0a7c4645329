"""The CSI driver, by which Kubernetes gives volumes to pods (`docs/operate/kubernetes.md`).

`server` takes the calls, which `messages` and `protobuf` decode. `controller` answers those about
`volumes` in the cluster, and `node` those about mounts on one machine. `devices` keeps the mounts'
connections to the kernel open, and `supervisor` runs a process of `fuse.resuming` for each.
"""
