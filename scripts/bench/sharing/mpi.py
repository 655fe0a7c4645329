"""Workloads that are real MPI programs: those in `programs`, compiled when they are first needed.

Each rank opens the file through the directory of its node, and makes a fixed number of writes. The
ranks talk through shared memory. They and their launcher have a network with nothing but loopback.
"""

import os
import shutil
import subprocess
import tempfile
from array import array
from dataclasses import dataclass
from functools import cache, lru_cache
from pathlib import Path

from workloads.place import Refused

from sharing.node import MIB, PATIENCE_S, RECORD_BYTES, Failed, Outcome, Settings

SOURCES = Path(__file__).with_name("programs")
MPIRUN, MPICC, H5PCC = "mpirun.openmpi", "mpicc.openmpi", "h5pcc.openmpi"
MPI_PACKAGES, HDF5_PACKAGE = "openmpi-bin libopenmpi-dev", "libhdf5-openmpi-dev"
ONLY_LOOPBACK = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
LAUNCH = (MPIRUN, "--allow-run-as-root", "--oversubscribe", "--bind-to", "none")
PARAMETERS = {
    "mpi_yield_when_idle": "1",  # and ranks.c turns each yield into a nap
    "io": "romio321",  # which MPICH and its descendants use, too
    "pml": "ob1",
    "btl": "self,vader",
    "plm": "isolated",
    "oob_tcp_if_include": "lo",
}
ENDS_WITHIN_S = 10.0


@dataclass(frozen=True)
class Program:
    """The words are sources and options for the compiler."""

    name: str
    compiler: str
    words: tuple[str, ...]

    def built(self) -> Path:
        """Raises Refused if it cannot be compiled or started."""
        packages = f"{MPI_PACKAGES} {HDF5_PACKAGE}" if self.compiler == H5PCC else MPI_PACKAGES
        remedy = f"install the packages {packages}, or choose other workloads with --only"
        for needed in (MPIRUN, self.compiler):
            if not shutil.which(needed):
                raise Refused(f"{needed} is missing: {remedy}")
        program = Path(scratch().name, self.name)
        if not program.exists():
            words = [SOURCES / word if word.endswith(".c") else word for word in self.words]
            command = [self.compiler, "-O2", "-Wall", "-Wextra", "-rdynamic", *words, "-o", program]
            ended = subprocess.run(command, cwd=program.parent, capture_output=True, text=True)
            if ended.returncode:
                raise Refused(f"{self.name} does not compile ({reason(ended.stderr)}): {remedy}")
        return program


INDEPENDENT = Program("independent", MPICC, ("ranks.c", "mpi_io.c", "-DWRITE=MPI_File_write_at"))
COLLECTIVE = Program("collective", MPICC, ("ranks.c", "mpi_io.c", "-DWRITE=MPI_File_write_at_all"))
HDF5 = Program("hdf5", H5PCC, ("-shlib", "ranks.c", "hdf5_io.c"))
HDF5_DUMP = Program("hdf5_dump", H5PCC, ("-shlib", "hdf5_dump.c"))


@dataclass(frozen=True)
class Ranks:
    """A rank for each node. `reader` prints the records of a file that has more than those."""

    writer: Program
    reader: Program | None = None
    unit = "MiB/s"

    def build(self) -> None:
        """Raises Refused."""
        for program in filter(None, (self.writer, self.reader)):
            program.built()

    def run(self, folders: list[Path], settings: Settings) -> Outcome:
        ranks, writes = len(folders), settings.mpi_writes
        printed = launch(ranks, self.writer.built(), writes, *(one / "file" for one in folders))
        took_s, longest_s = map(float, printed.split())
        rate = ranks * writes * RECORD_BYTES / MIB / took_s
        return Outcome(rate, 1e3 * longest_s, [writes] * ranks)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        if not self.reader:
            return (folder / "file").read_bytes() == records(sum(counts))
        ended = subprocess.run([self.reader.built(), folder / "file"], capture_output=True)
        return not ended.returncode and ended.stdout == records(sum(counts))


@cache
def scratch() -> tempfile.TemporaryDirectory[str]:
    """It is removed when this process ends."""
    return tempfile.TemporaryDirectory(prefix="dfs-mpi-")


@lru_cache(maxsize=1)
def records(count: int) -> bytes:
    """As ranks.c fills them."""
    return array("Q", range(1, count * RECORD_BYTES // 8 + 1)).tobytes()


def launch(ranks: int, *words: object) -> str:
    """What the ranks print. Raises Failed."""
    command = [*ONLY_LOOPBACK, *LAUNCH, "-n", str(ranks), *map(str, words)]
    environment = os.environ | {f"OMPI_MCA_{key}": value for key, value in PARAMETERS.items()}
    environment |= {"TMPDIR": scratch().name, "HWLOC_COMPONENTS": "-gl"}  # gl looks for displays
    nothing, pipe = subprocess.DEVNULL, subprocess.PIPE
    with subprocess.Popen(
        command, env=environment, stdin=nothing, stdout=pipe, stderr=pipe, text=True
    ) as launcher:
        try:
            printed, complaints = launcher.communicate(timeout=PATIENCE_S)
        except subprocess.TimeoutExpired:
            raise Failed(f"the ranks have not ended within {PATIENCE_S:.0f} s") from None
        finally:
            stop(launcher)
    if launcher.returncode:
        raise Failed(f"{MPIRUN} has ended with status {launcher.returncode}: {reason(complaints)}")
    return printed


def stop(launcher: subprocess.Popen[str]) -> None:
    """Gently at first, so that it ends its ranks and frees their shared memory."""
    launcher.terminate()
    try:
        launcher.wait(ENDS_WITHIN_S)
    except subprocess.TimeoutExpired:
        launcher.kill()


def reason(complaints: str) -> str:
    """The first line that names an error, or else the first that has words."""
    lines = [line.strip() for line in complaints.splitlines() if line.strip("- ")]
    errors = [line for line in lines if "error:" in line or "MPI_ERR_" in line]
    return next(iter(errors + lines), "no reason given")
