"""What every long-running process does at its start."""

import subprocess
import sys

PROGRAM = """
import resource
from dfs.daemon.process import run_process

async def main(stop):
    print(*resource.getrlimit(resource.RLIMIT_NOFILE))

raise SystemExit(run_process(main))
"""


def test_a_process_may_open_as_many_files_as_its_hard_limit_allows() -> None:
    limited = 'ulimit -Sn 100 && ulimit -Hn 777 && exec "$0" -c "$1"'
    command = ["sh", "-c", limited, sys.executable, PROGRAM]
    ended = subprocess.run(command, capture_output=True, text=True, check=True)
    assert ended.stdout.split() == ["777", "777"]
    assert not ended.stderr
