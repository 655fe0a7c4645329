"""Counters of the data path. `chunkserver.metrics` reads them."""

from dfs.daemon.metrics.instruments import TimingsByName


class StoreMeter:
    """The counters of one chunkserver since its process began."""

    def __init__(self) -> None:
        self.damaged_packets = 0  # packets that did not match the sender's checksum on arrival
        self.damaged_reads = 0  # data from a disk that did not match its checksum
        self.syncs = TimingsByName()  # by data directory
        self.broken_links = 0  # failed links of write chains
        self.lanes = 0  # connections that have a thread now
        self.lane_reads = 0  # that these threads have answered
