"""writer.py NAME: runs in a pod, and changes /data until SIGTERM. Any failed call ends it.

/progress/NAME, on its node, says how many rounds it has finished. It never calls fsync.
"""

import os
import signal
import sys
import threading
from pathlib import Path
from random import Random


def contents(number: int) -> bytes:
    return Random(number).randbytes(number % 3 * 20_000)


def main(name: str) -> None:
    stop, number, top = threading.Event(), 0, Path("/data")
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    progress = os.open(f"/progress/{name}", os.O_WRONLY | os.O_CREAT, 0o644)
    with (top / "log").open("ab", 0) as shared, (top / f"{name}.log").open("wb", 0) as own:
        while not stop.wait(0.2):
            shared.write(f"{name}:{number}\n".encode())
            own.write(contents(number))
            (top / f"{name}.new").write_bytes(contents(number))
            (top / f"{name}.new").rename(top / f"{name}-{number}")
            os.pwrite(progress, b"%9d" % (number := number + 1), 0)
    os.pwrite(progress, b" done", 9)


def check(name: str, rounds: int, *, is_exact: bool) -> None:
    """Unless it `is_exact`, a part of one more round may follow."""
    top, numbers = Path("/data"), range(rounds)
    lines = [line for line in (top / "log").read_text().split() if line.startswith(f"{name}:")]
    own, written = (top / f"{name}.log").read_bytes(), b"".join(map(contents, numbers))
    assert lines[:rounds] == [f"{name}:{number}" for number in numbers], lines
    assert own == written if is_exact else own.startswith(written)
    assert len(lines) <= rounds + (not is_exact)
    assert all((top / f"{name}-{number}").read_bytes() == contents(number) for number in numbers)


if __name__ == "__main__":
    if len(sys.argv) == 2:
        main(sys.argv[1])
    else:
        check(sys.argv[1], int(sys.argv[2]), is_exact="--at-least" not in sys.argv)
