"""Random reads and changes of one file, each compared with a model: the method of fsx."""

import mmap
import os
import random
import subprocess

STEP_BYTES = 150_000


def step(descriptor: int, model: bytearray, chance: random.Random, file_bytes: int) -> None:
    what = chance.random()
    start = chance.randrange(file_bytes)
    stop = start + chance.randint(1, STEP_BYTES)
    assert os.fstat(descriptor).st_size == len(model)
    if what < 0.15:
        data = chance.randbytes(stop - start)
        os.pwrite(descriptor, data, start)
        model.extend(bytes(max(0, start - len(model))))
        model[start:stop] = data
    elif what < 0.16:
        os.ftruncate(descriptor, stop)
        model[:] = model[:stop].ljust(stop, b"\0")
    elif what < 0.3:
        with mmap.mmap(descriptor, 0, prot=mmap.PROT_READ) as mapped:
            assert mapped[start:stop] == model[start:stop]
    else:
        assert os.pread(descriptor, stop - start, start) == model[start:stop]


def run_fsx_until(done, paths, *options):
    """`DFS_FSX` names an fsx that takes several paths to one file, as Lustre's does."""
    seed = 0
    while not done.is_set():
        seed += 1
        words = os.environ["DFS_FSX"], "-q", "-N", 1500, "-S", seed, *options, *paths
        ended = subprocess.run(list(map(str, words)), capture_output=True, text=True, check=False)
        assert ended.returncode == 0, f"seed {seed}: {ended.stdout[:2000]} {ended.stderr}"
    print(f"{seed} seeds")
