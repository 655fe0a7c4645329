"""The search process does not keep the memory of its commits and purges."""

import subprocess
import sys
from pathlib import Path

PROGRAM = """
import ctypes, re, sys
from dfs.daemon import allocator
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.search.engine import Document

def heap_mib():
    return int(re.search(r"RssAnon:\\s*(\\d+)", open("/proc/self/status").read())[1]) >> 10

allocator.limit_arenas(allocator.SEARCH_ARENAS)
allocator.map_from(allocator.SEARCH_BYTES)
engine = Embedded(sys.argv[1])
engine.open()
before = heap_mib()
for round in range(20):
    for inode in range(5, 8):
        engine.change([], [], [Document(inode, "{}", text=f"round {round}")])
    list(engine.purge())
print(heap_mib() - before)
ctypes.CDLL(None).malloc_stats()
"""


def test_rewriting_a_tiny_index_leaves_the_heap_small(tmp_path: Path) -> None:
    command = [sys.executable, "-c", PROGRAM, tmp_path]
    done = subprocess.run(command, capture_output=True, check=True)
    assert int(done.stdout) < 20
    assert done.stderr.count(b"Arena ") == 2
