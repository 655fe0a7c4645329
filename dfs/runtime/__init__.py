"""The interfaces between a process and its environment: time, network, disk and random numbers.

It defines the protocols `Clock`, `Network`, `Disk`, `KeyValue` and `Random`, and `Env`, which
combines them for one node. `dfs.runtime.real` implements them with trio and the operating system.
`tests.simulation.world` implements them with a virtual clock, network and disk. There a whole
cluster runs in one process, and a seed reproduces the run.

Nothing outside this package calls `time`, `random`, `os.urandom`, `socket`, `trio.sleep`,
`trio.move_on_after`, `open()` or threads; `tests/test_house.py` enforces it. trio's events, locks,
memory channels, nurseries and cancel scopes without a deadline are the same in both.
"""

from dfs.runtime.clock import Clock
from dfs.runtime.disk import Disk, DiskSpace, File, KeyValue, WriteBatch
from dfs.runtime.env import Env, Random, Usage
from dfs.runtime.linux import add_missing_calls
from dfs.runtime.network import Buffer, Listener, Network, Stream

add_missing_calls()

__all__ = [
    "Buffer",
    "Clock",
    "Disk",
    "DiskSpace",
    "Env",
    "File",
    "KeyValue",
    "Listener",
    "Network",
    "Random",
    "Stream",
    "Usage",
    "WriteBatch",
]
