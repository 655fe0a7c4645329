"""The masters' replicated log: Raft, based on pysyncobj, made durable and safe.

The rest of the master uses `node`. It runs the loop, with `links` to the other masters, the queue
of `proposals`, and `snapshots`, and it changes the membership. `core` is the protocol itself, which
is synchronous and does no I/O. It consists of pysyncobj (adapted by `pysyncobj_adapter`),
`transport`, which checks its messages, `journal`, which stores its log, `membership` and
`election`. `formats` describes the data on disk and on the wire.

pysyncobj 0.3.17 has the defects H1 to H20, which this package repairs. Each is named where it is
repaired. `tests/master/raft` shows each of them with and without the repair.
"""

from master.raft.core import Machine
from master.raft.node import RaftNode

__all__ = ["Machine", "RaftNode"]
