"""moments [--kills N] [--mounts M] [--seed S]: what programs leave when their mount is killed.

On every mount but one an archive is unpacked, a file is replaced over and over by a new version,
and lines are appended to a log. Each of these mounts is killed at a moment of its own. What the
last mount then finds must be one of the moments that names and sizes went through (C4): changes are
lost from the end only, whole files take each other's place, and no more is lost than was written in
the last seconds.
"""

import argparse
import contextlib
import io
import os
import random
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dfs.local.layout import Member
from tests.crash.cluster import REPOSITORY, Cluster, look
from tests.crash.model import Seen
from tests.waiting import pause, until

MEMBERS = 1500  # of the archive
KILL_WITHIN_S = (0.3, 5.0)
LOST_AT_MOST_S = 3.0  # of work: what gathers for half a second, and was on its way
SMALL_BYTES = 16 << 10  # files up to there are rows, so their bytes are in order with the names
LINE = "{:08}" + "." * 91 + "\n"


def version(number: int) -> bytes:
    """What is in the file that is replaced: short and long ones in turn."""
    return b"%08d" % number * (3000 if number % 3 else 20)


# -- what the programs do, each in a directory of its own


def replace_for_ever(directory: Path) -> Iterator[None]:
    """As editors and databases do: write it anew beside, and rename it over the old one."""
    for number in range(10**8):
        (directory / "new").write_bytes(version(number))
        os.rename(directory / "new", directory / "file")
        yield


def append_for_ever(directory: Path) -> Iterator[None]:
    """Every fourth line by a program of its own, which opens the log and closes it."""
    with open(directory / "log", "ab", buffering=0) as held:
        for number in range(10**8):
            line = LINE.format(number).encode()
            if number % 4:
                held.write(line)
            else:
                with open(directory / "log", "ab", buffering=0) as log:
                    log.write(line)
            yield


LOOPS: Mapping[str, Callable[[Path], Iterator[None]]] = {
    "replace": replace_for_ever,
    "append": append_for_ever,
}


def work(loop: str, directory: Path, notes: int) -> None:
    """Until the mount is gone; each step is noted with its time once it is done."""
    with contextlib.suppress(OSError):
        for _ in LOOPS[loop](directory):
            os.write(notes, b"%d\n" % time.monotonic_ns())


# -- what may be left of it


def unpacked(seen: Seen, members: Sequence[tuple[str, bytes | None]]) -> str:
    """What is wrong with a part of the archive, "" for nothing."""
    expected = members[: len(seen)]
    if {name for name, _ in expected} != set(seen):
        return f"{len(seen)} names that are not the first ones of the archive"
    for place, (name, content) in enumerate(expected):
        found = seen[name]
        if content is None or found is None:
            continue
        whole = place < len(seen) - 1 and len(content) <= SMALL_BYTES
        if not content.startswith(found.data) or (whole and found.data != content):
            return f"{name} has {len(found.data)} bytes, not the {len(content)} of the archive"
    return ""


def replaced(seen: Seen, done: int) -> str:
    """The same of the file that is replaced, of which so many versions must have been there."""
    file, new = seen.get("file"), seen.get("new")
    current = int(file.data[:8]) if file is not None and file.data[:8].isdigit() else -1
    if file is not None and file.data != version(current):
        return f"file has {len(file.data)} bytes that are no version of it"
    if new is not None and not version(current + 1).startswith(new.data):
        return f"beside version {current} is not the one that follows"
    return f"version {current} is left, {done} were made" if current + 1 < done else ""


def appended(seen: Seen, done: int) -> str:
    """The same of the log."""
    log = seen.get("log")
    content = b"" if log is None else log.data
    count = len(content) // len(LINE.format(0))
    if content != "".join(LINE.format(number) for number in range(count)).encode():
        return f"the log has {len(content)} bytes that are not its first lines"
    return f"{count} lines are left, {done} were written" if count < done else ""


# -- rounds


@dataclass(slots=True)
class _Victim:
    """One mount, with its programs."""

    member: Member
    mount: Path
    name: str  # of its directory
    kill_at: float
    programs: list[subprocess.Popen[bytes]]
    killed_at: float = 0.0


class Moments:
    """Rounds on one cluster, which is up. `archive` is unpacked in each."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self._cluster, self._chance = cluster, random.Random(seed)
        self._archive = cluster.base / "archive.tar"
        self._members = _pack(self._archive, self._chance)
        self._rounds = self.kills = 0
        self.left = {"tree": 0, **dict.fromkeys(LOOPS, 0)}  # bytes that were found

    def run(self) -> list[str]:
        """Kill every mount but the last once; what is wrong with what they left."""
        self._rounds += 1
        victims = [self._begin(*place) for place in self._places()]
        for victim in sorted(victims, key=lambda v: v.kill_at):
            pause(max(0.0, victim.kill_at - time.monotonic()))
            self._cluster.signal(victim.member, signal.SIGKILL)
            victim.killed_at = time.monotonic()
            self.kills += 1
        for program in (program for victim in victims for program in victim.programs):
            program.wait()
        self._cluster.up()
        return [fact for victim in victims for fact in self._check(victim)]

    def _places(self) -> list[tuple[Member, Path]]:
        return list(zip(self._cluster.clients(), self._cluster.mounts, strict=True))[:-1]

    def _begin(self, member: Member, mount: Path) -> _Victim:
        name = f"{member.name}-{self._rounds}"
        for part in ("tree", *LOOPS):
            (mount / name / part).mkdir(parents=True)
        programs = []
        for loop in LOOPS:
            command = [sys.executable, "-m", "tests.crash.moments", "--loop", loop]
            with open(self._notes(name, loop), "wb") as notes:
                words = [*command, "--directory", str(mount / name / loop)]
                programs.append(subprocess.Popen(words, stdout=notes, cwd=REPOSITORY))
        until(lambda: all(self._notes(name, loop).stat().st_size for loop in LOOPS))
        tar = ["tar", "-xf", str(self._archive), "-C", str(mount / name / "tree")]
        programs.append(subprocess.Popen(tar, stderr=subprocess.DEVNULL))
        kill_at = time.monotonic() + self._chance.uniform(*KILL_WITHIN_S)
        return _Victim(member, mount, name, kill_at, programs)

    def _notes(self, name: str, loop: str) -> Path:
        return self._cluster.base / f"{name}-{loop}.notes"

    def _check(self, victim: _Victim) -> list[str]:
        """Through the mount that lived on."""
        there = self._cluster.mounts[-1] / victim.name
        if not there.exists():  # killed before it had told of anything
            return []
        seen = {part: look(there / part) for part in ("tree", *LOOPS) if (there / part).exists()}
        wrong = {
            "tree": unpacked(seen.get("tree", {}), self._members),
            "replace": replaced(seen.get("replace", {}), self._done(victim, "replace")),
            "append": appended(seen.get("append", {}), self._done(victim, "append")),
        }
        for part, found in seen.items():
            self.left[part] += sum(len(file.data) for file in found.values() if file is not None)
        shutil.rmtree(there)
        return [f"{victim.name}/{part}: {text}" for part, text in wrong.items() if text]

    def _done(self, victim: _Victim, loop: str) -> int:
        """How many steps had been done for long when the mount was killed."""
        before_ns = (victim.killed_at - LOST_AT_MOST_S) * 1e9
        notes = self._notes(victim.name, loop)
        times = notes.read_text().split()
        notes.unlink()
        return sum(int(at_ns) < before_ns for at_ns in times)


def _pack(path: Path, chance: random.Random) -> list[tuple[str, bytes | None]]:
    """Write an archive; its members in order, with their contents, None for directories."""
    members: list[tuple[str, bytes | None]] = []
    with tarfile.open(path, "w") as archive:
        for number in range(MEMBERS):
            directory, content = f"d{number // 40}", None
            info = tarfile.TarInfo(directory)
            info.type, info.mode = tarfile.DIRTYPE, 0o755
            if number % 40:
                length = chance.choice((0, 100, 3000, 9000, 12_000, 60_000))
                content = chance.randbytes(length)
                info = tarfile.TarInfo(f"{directory}/f{number}")
                info.size, info.mode = length, 0o640
            archive.addfile(info, io.BytesIO(content or b""))
            members.append((info.name, content))
    return members


def main() -> int:
    parser = argparse.ArgumentParser(prog="moments", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--kills", type=int, default=300)
    parser.add_argument("--mounts", type=int, default=6, help="all but one are killed each round")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("--loop", choices=list(LOOPS), help=argparse.SUPPRESS)
    parser.add_argument("--directory", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.loop:
        work(options.loop, options.directory, sys.stdout.fileno())
        return 0
    base = Path(tempfile.mkdtemp(prefix="dfs-moments-"))
    cluster = Cluster(base, mounts=options.mounts, chunkservers=3)
    try:
        cluster.up()
        failed = _run(Moments(cluster, options.seed), options.kills)
    finally:
        cluster.end()
    if failed:
        print(f"kept: {base}")
    else:
        shutil.rmtree(base)
    return int(failed)


def _run(moments: Moments, kills: int) -> bool:
    """Whether a round found something wrong; it is the last one then."""
    while moments.kills < kills:
        facts = moments.run()
        print(
            f"{moments.kills} mounts killed, left: {moments.left}", *facts, sep="\n  ", flush=True
        )
        if facts:
            return True
    return False


if __name__ == "__main__":
    sys.exit(main())
