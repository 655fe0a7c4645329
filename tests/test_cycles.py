"""A quiet process frees its reference cycles, though it makes too few objects to look for them."""

import subprocess
import sys

PROGRAM = """
import weakref, trio
from dfs.daemon import garbage
from dfs.daemon.process import run_process

class Connection:
    pass

async def main(stop):
    closed = Connection()
    closed.itself = closed
    left = weakref.ref(closed)
    del closed
    with trio.move_on_after(10):
        while left() is not None:
            await trio.sleep(0.05)
    print("kept" if left() else "freed")

garbage.EVERY_S = 0.01
run_process(main)
"""


def test_a_quiet_process_frees_a_cycle() -> None:
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "freed\n"
