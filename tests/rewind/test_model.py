"""Random changes are rewound, by clients that are killed at random steps, and that is undone."""

import stat
from random import Random

import pytest
import trio

from dfs.errors import Code, ignoring
from dfs.files.rewind.nodes import Remainder
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, RenameFlags
from dfs.messages.trash import EmptyTrash
from tests.rewind.desk import ANN, BOB, Desk, changes, skips
from tests.shards import rig as of_shards
from tests.support import sim_shards
from tests.support.audit_trail import turn_on
from tests.support.sim_snapshots import take
from tests.volumes.rig import play

NAMES = "abcde"
BUILDING = ("write", "write", "write", "mkdir", "mkdir", "symlink", "link", "xattr", "chmod")
# The audit trail does not tell which names are hard links of one file.
AUDITED = ("write", "save", "empty", "mkdir", "symlink", "move", "move", "swap", "remove", "chmod")
ALL = (*AUDITED, "link", "xattr", "touch", "out", "in", "purge", "chown")


class Hands:
    def __init__(self, desk, random, fixed=()):
        self._desk, self._random, self._fixed = desk, random, fixed
        self._outside = []

    async def act(self, kinds, count):
        for _ in range(count):
            found, choice = await self._desk.walk(), self._random.choice
            self._paths = [path for path in found if path not in self._fixed] or ["a"]
            self._files = [path for path, one in found.items() if stat.S_ISREG(one.mode)]
            self._folders = [f"{path}/" for path, one in found.items() if stat.S_ISDIR(one.mode)]
            place = choice(["", *self._folders]) + choice(NAMES)
            file = choice([*self._files, *[place] * (place not in found) * 4] or ["f"])
            kind, path = choice(kinds), choice(self._paths)
            with ignoring(Code.ERRNO):
                await self._do(kind, path, file, place)
                print(kind, path, file, place)
        await self._desk.client.commit()

    async def _do(self, kind, path, file, place):
        desk, random = self._desk, self._random
        data = random.randbytes(random.choice((0, 9, 9, 9, 20_000)))
        match kind:
            case "write" | "save":
                await getattr(desk, kind)(file, data)
            case "empty":
                await desk.change(file, size_bytes=0)
            case "mkdir":
                await desk.mkdir(place)
            case "symlink":
                await desk.symlink(place, random.randbytes(2).hex().encode())
            case "link":
                await desk.link(file, place)
            case "move":
                await desk.move(path, place)
            case "swap":
                await desk.move(path, random.choice(self._paths), RenameFlags.EXCHANGE)
            case "remove":
                tree = [one for one in self._paths if f"{one}/".startswith(f"{path}/")]
                await desk.remove(*tree[::-1], keep=random.choice((Keep.BY_AGE, Keep.ALONE)))
            case "chmod":
                await desk.change(path, mode=random.choice((0o775, 0o770, 0o700, 0o555)))
            case "chown":
                await desk.change(path, uid=BOB.uid)
            case "xattr":
                await desk.set_xattr(path, random.choice((b"user.a", b"user.b")), data[:4])
            case "touch":
                await desk.change(path, mtime_ns=random.randrange(10**18))
            case "out":
                self._outside.append(f"{desk.top}/../out-{len(self._outside)}")
                await desk.move(path, self._outside[-1])
            case "in":
                await desk.move(random.choice(self._outside or ["none"]), place)
            case "purge":
                await desk.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)


async def rewind_with_kills(home, desk, random, *arguments, **options):
    """Each attempt has a client of its own, whose node crashes before one of its changes."""
    undos = []
    for _ in range(2):
        name, steps = f"victim-{random.randrange(10**9)}", random.randrange(1, 40)
        ended = trio.Event()

        async def attempt(_, name=name, steps=steps, ended=ended):
            async with sim_shards.router(home, name) as client:
                client.perform = _ending_after(steps, client, ended, commits=random.random() < 0.7)
                own = Desk(client, desk.caller, desk.top)
                await own.rewind(*arguments, on_snapshot=undos.append, **options)
            ended.set()

        home.world.spawn(name, attempt)
        await ended.wait()
        home.world.crash(name, power_loss=False)
    summary = await desk.rewind(*arguments, **options)
    assert skips(summary) == {}
    return undos[0]


def _ending_after(steps, client, ended, *, commits):
    perform, left = client.perform, iter(range(steps))

    async def counted(*arguments, **options):
        if next(left, None) is None:
            if commits:
                await client.commit()
            ended.set()
            await trio.sleep_forever()
        return await perform(*arguments, **options)

    return counted


async def there_and_back(home, desk, random, fixed=()):
    hands = Hands(desk, random, fixed)
    await hands.act(BUILDING, 30)
    await take(desk.client, b"good")
    good = await desk.state()
    await hands.act(ALL, 15)
    await take(desk.client, b"between")
    await hands.act(ALL, 15)
    bad, links = await desk.state(), {path: one.nlink for path, one in (await desk.walk()).items()}
    undo = await rewind_with_kills(home, desk, random, "good")
    assert await desk.state() == good
    assert changes(await desk.preview("good")) == {}
    separated = skips(await desk.rewind(undo))
    assert set(separated.values()) <= {Remainder.SEPARATED}
    assert all(links[path] > 1 for path in separated)
    assert await desk.state() == bad


@pytest.fixture(autouse=True)
def _deaths(expected_logs):
    expected_logs("session|lost|not all changes|flushed in time|refused victim")


async def desk_of(rig, caller):
    await Desk(rig.client, caller).mkdir("top")
    return Desk(rig.client, caller, "/ours/top")


@pytest.mark.long_except("704545078", "6001", "1202")
@pytest.mark.seeds(
    1, 1202, 5038, 6001, 6199, 10396, 704545078, 1050854809, 214466663, 1017369852, weight=4
)
def test_a_rewind_equals_its_snapshot_and_can_be_undone(tmp_path, seed):
    async def scenario(rig):
        await there_and_back(rig.cluster, await desk_of(rig, (ROOT, ANN)[seed % 2]), Random(seed))

    play(tmp_path, scenario)


@pytest.mark.seeds(0)
def test_a_rewind_goes_on_with_slow_disks_under_the_next_leader(tmp_path, seed, expected_logs):
    expected_logs("master|slow")

    async def scenario(rig):
        desk, random = await desk_of(rig, ROOT), Random(seed)
        await Hands(desk, random).act(BUILDING, 30)
        await take(desk.client, b"good")
        good, leader = await desk.state(), rig.cluster.leader()
        await Hands(desk, random).act(ALL, 30)
        rig.cluster.world.disk("chunkserver-1").sync_delay_s = 0.5
        for number in rig.cluster.masters:
            rig.cluster.world.disk(f"master-{number}").sync_delay_s = 0.05
        rig.cluster.world.crash_at_step(leader, random.randrange(1, 300))
        assert skips(await desk.rewind("good")) == {}
        assert await desk.state() == good

    play(tmp_path, scenario, masters=3)


@pytest.mark.seeds(103)
def test_so_it_does_with_volumes_in_three_shards(tmp_path, seed):
    async def scenario(rig):
        await there_and_back(rig.home, Desk(rig.client, top="/v"), Random(seed), fixed=list("012"))

    of_shards.play(tmp_path, scenario)


@pytest.mark.seeds(0, 405770996, 782911931, weight=2)
def test_undoing_the_only_person_at_work_equals_the_snapshot(tmp_path, seed):
    async def scenario(rig):
        desk, random = await desk_of(rig, ANN), Random(seed)
        await turn_on(rig.client)
        hands = Hands(desk, random)
        await hands.act(("write", "write", "mkdir", "symlink"), 25)
        await take(desk.client, b"good")
        good = await desk.state()
        await hands.act(AUDITED, 25)
        await rewind_with_kills(rig.cluster, desk, random, "good", by=ANN)
        assert await desk.state() == good

    play(tmp_path, scenario)
