"""The workloads of `nodes.py`, in which several machines share files, by their names."""

import os

from sharing import mpi, trees
from sharing.files import Appends, Counter, Pieces, Watched, in_order, in_regions, interleaved
from sharing.names import Creates, Queue
from sharing.node import MIB, RECORD_BYTES, Workload
from sharing.trees import Trees

PACE_S = 0.05
OLD_S = 8.0
WORKLOADS: dict[str, Workload] = {
    "own_files": Pieces(MIB, in_order, shared=False),
    "regions": Pieces(MIB, in_regions),
    "stripes": Pieces(MIB, interleaved),
    "stripes_in_step": Pieces(MIB, interleaved, in_step=True),
    "records": Pieces(RECORD_BYTES, interleaved),
    "records_read_write": Pieces(RECORD_BYTES, interleaved, flags=os.O_RDWR),
    "records_in_step": Pieces(RECORD_BYTES, interleaved, in_step=True),
    "appends": Appends(),
    "appends_reopened": Appends(reopens=True),
    "appends_paced": Appends(reopens=True, pace_s=PACE_S),
    "own_directories": Creates(shared=False),
    "one_directory": Creates(),
    "creates_in_step": Creates(in_step=True),
    "creates_paced": Creates(pace_s=PACE_S),
    "queue": Queue(),
    "counter": Counter(),
    "listed_writer": Watched(follow=False),
    "followed_writer": Watched(follow=True),
    "tree_listed": Trees(trees.listed),
    "tree_looked_up": Trees(trees.looked_up),
    "tree_read": Trees(trees.read),
    "tree_chmod": Trees(trees.chmod),
    "tree_changed": Trees(trees.changed),
    "tree_moved": Trees(trees.moved),
    "tree_removed": Trees(trees.removed),
    "old_tree_looked_up": Trees(trees.looked_up, idle_s=OLD_S),
    "old_tree_removed": Trees(trees.removed, idle_s=OLD_S),
    "own_tree_changed": Trees(trees.changed, idle_s=OLD_S, own=True),
}
MPI_WORKLOADS = {  # these also run with all ranks on one mount
    "mpi_independent": mpi.Ranks(mpi.INDEPENDENT),
    "mpi_collective": mpi.Ranks(mpi.COLLECTIVE),
    "mpi_hdf5": mpi.Ranks(mpi.HDF5, mpi.HDF5_DUMP),
}
WORKLOADS |= MPI_WORKLOADS
