"""A client is killed between its steps and their record, and the same names change again (D4).

The simulator meets that once in thousands of seeds. Here one kill hits many folders, each with a
history of its own. If only one user writes, the result has to be exactly their files.
"""

from collections import Counter
from functools import partial
from random import Random

import pytest

from dfs.remote.drive import mass_removals
from tests.drive.devices import Device, Drives, in_turn, two_devices, with_drives
from tests.drive.kills import kill_at_batch, shown

FOLDERS, KILLS = 40, 3
FILES, SUBFOLDERS = ("a", "b", "c"), ("x", "y", "z")


class Histories:
    """Changes the folders "0", "1" and so on of one device."""

    def __init__(self, device: Device, random: Random) -> None:
        self._device, self._random = device, random
        self.stories = {str(number): [] for number in range(FOLDERS)}
        for top in () if device.files() else self.stories:
            for path in ("a", "b", "x/a"):
                self._write(f"{top}/{path}")
        self.wanted = device.files()

    def _write(self, path: str) -> None:
        self._device.write(path, b"%d" % self._random.getrandbits(40))

    def go_on(self) -> None:
        for top, story in self.stories.items():
            story.append([self._change(top) for _ in range(self._random.choice((1, 1, 2, 3)))])
        self.wanted = self._device.files()

    def _change(self, top: str) -> str:
        random, device = self._random, self._device
        paths = [f"{top}/{path.decode()}" for path, _, _ in device.inode(top).walk()]
        folders = [top, *(path for path in paths if device.inode(path).kind == "folder")]
        what = random.choice(("move", "move", "move", "write", "remove")) if paths else "write"
        old = "" if what == "write" else random.choice(paths)
        new = f"{random.choice(folders)}/{random.choice(SUBFOLDERS if old in folders else FILES)}"
        if what == "write":
            self._write(new := random.choice((new, new, f"{top}/y/a")))
        elif what == "remove":
            device.move(old, new := None)
        elif new in folders or new.startswith(old):
            return self._change(top)
        else:
            device.move(old, new)
        return f"{what} {old} {new}"

    def differences(self, found: dict[str, bytes]) -> list:
        wrong = sorted({path for path, _ in self.wanted.items() ^ found.items()})
        tops = dict.fromkeys(path.partition("/")[0] for path in wrong)
        return [(self.stories[top], [p for p in wrong if p.startswith(f"{top}/")]) for top in tops]


async def one_writer(drives: Drives, victim: str, seed: int) -> None:
    writer = await drives.device()
    devices = [writer] if victim == "writer" else [writer, await drives.device()]
    histories = Histories(writer, random := Random(seed))
    await in_turn(*devices)
    histories.go_on()
    for _ in range(KILLS):
        await in_turn(*devices[:-1])
        await kill_at_batch(devices[-1], random.randint(1, 3), has_effect=random.random() < 0.8)
        assert histories.differences(writer.files()) == []
        histories.go_on()
    await in_turn(*devices)
    assert histories.differences(await drives.files()) == []
    assert devices[-1].files() == histories.wanted


async def two_writers(drives: Drives, seed: int) -> None:
    """All contents stay, unless a user has replaced or removed a file that had them."""
    random, users, seen, replaced = Random(seed), {}, {}, set()
    for device in (await drives.device(), await drives.device()):
        await device.sync()
        users[device] = Histories(device, random)
        await device.sync()
    for device in [*users] * KILLS:
        before = Counter(device.files().values())
        users[device].go_on()
        device.folder.flush()
        seen |= {data: path for path, data in device.files().items()}
        replaced |= set(before - Counter(device.files().values()))
        await kill_at_batch(device, random.randint(1, 4), has_effect=random.random() < 0.8)
    await in_turn(*users, *users)
    files = await drives.files()
    lost = [(seen[data], data) for data in seen.keys() - replaced - set(files.values())]
    assert not lost, lost
    assert all(device.files() == files for device in users)


PLAYS = {
    "writer": partial(one_writer, victim="writer"),
    "reader": partial(one_writer, victim="reader"),
    "both": two_writers,
}


@pytest.mark.long(covered_by="test_a_scenario")
@pytest.mark.seeds(0, weight=2)
@pytest.mark.parametrize("victim", PLAYS)
def test_a_client_recognizes_its_own_steps(victim, seed, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(mass_removals, "FILES_MIN", 9999)
    with_drives(tmp_path, partial(PLAYS[victim], seed=seed), chunkservers=3)


# Steps of the devices 1 and 2, which begin with "a=old x/f=f", and the files in the end.
# A client "dies" after its first batch has had its effect, and "fails" before.
SCENARIOS = {
    # Its own step is not taken for a user's.
    "2 mv a b, 2 sync, 1 dies, 2 rm b, 2 write a new, 2 sync": "a=new x/f=f",
    "2 mv a b, 2 sync, 1 dies, 2 mv x/f b, 2 sync": "b=f",
    "1 mv a b, 1 dies, 1 mv b c": "c=old x/f=f",
    "1 mv a b, 1 write a new, 1 dies, 1 mv b c, 1 rm a": "c=old x/f=f",
    "1 mv a b, 1 dies, 2 sync, 2 write a new, 2 sync, 1 mv b c": "a=new c=old x/f=f",
    "2 mv a b, 2 sync, 1 dies, 1 write a new, 2 mv b c, 2 sync": "a=new c=old x/f=f",
    "1 write x/f 2, 1 dies, 1 mv x y, 1 write x/f 3, 1 rm y": "a=old x/f=3",
    "2 write x/f 2, 2 sync, 2 mv x y, 2 sync, 1 dies, 2 mv y z, 2 sync": "a=old z/f=2",
    "1 write y/a 1, 1 dies, 1 rm y, 1 write z/a 2, 1 dies, 1 mv x y": "a=old y/f=f z/a=2",
    "1 chmod a, 1 dies, 1 chmod a": "a=old x/f=f",
    "2 chmod a, 2 sync, 1 dies, 2 chmod a, 2 sync": "a=old x/f=f",
    # A step that had no effect is repeated.
    "1 chmod a, 1 fails": "a*=old x/f=f",
    "2 chmod a, 2 sync, 1 fails": "a*=old x/f=f",
    # A user's step is not taken for an earlier one of its own.
    "1 write a 2, 1 fails, 1 write a old, 1 sync, 2 write a 2, 2 sync": "a=2 x/f=f",
    "1 mv x y, 1 fails, 1 mv y x, 1 sync, 2 mv x y, 2 sync": "a=old y/f=f",
    "1 rm a, 1 fails, 1 write a old, 1 sync, 2 rm a, 2 sync": "x/f=f",
    # A file that was moved to a removed name stays, even with that name's bytes.
    "1 write b old, 1 sync, 2 sync, 2 rm a, 2 sync, 1 mv b a": "a=old x/f=f",
}


async def act(device: Device, verb: str, path: str = "", other: str | None = None) -> None:
    if verb in ("mv", "rm"):
        device.move(path, other)
    elif verb == "write":
        device.write(path, other.encode())
    elif verb == "chmod":
        device.inode(path).mode ^= 0o111
        device.folder.touched(device.inode(path))
    elif verb == "sync":
        await device.sync()
    else:
        await kill_at_batch(device, 1, has_effect={"dies": True, "fails": False}[verb])


@pytest.mark.long_except(
    "1 chmod a, 1 fails",
    "1 write y/a 1, 1 dies, 1 rm y, 1 write z/a 2, 1 dies, 1 mv x y",
    "1 mv a b, 1 write a new, 1 dies, 1 mv b c, 1 rm a",
    "2 mv a b, 2 sync, 1 dies, 2 rm b, 2 write a new, 2 sync",
    "1 rm a, 1 fails, 1 write a old, 1 sync, 2 rm a, 2 sync",
)
@pytest.mark.parametrize("steps", SCENARIOS)
def test_a_scenario(steps: str, tmp_path) -> None:
    async def play(drives: Drives) -> None:
        one, two = await two_devices(drives, {"a": b"old", "x/f": b"f"})
        for device, *words in map(str.split, steps.split(", ")):
            await act(one if device == "1" else two, *words)
        await in_turn(one, two, one)
        assert shown(one) == shown(two) == SCENARIOS[steps]

    with_drives(tmp_path, play)
