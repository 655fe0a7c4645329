"""A mount that outlives its process (`docs/internals/resuming.md`).

Another process holds the connection to the kernel open (`fuse.csi`), so programs only wait while no
process serves it. `state` is a directory with all that the next process needs, `journal` has the
writes that the cluster may lack, and `operations` records both. `takeover` restores them, and
`process` is the life of one process. `writers` keeps a ReadWriteOnce volume to one node.
"""
