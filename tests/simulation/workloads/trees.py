"""Each client in a tree of its own, knowing every answer beforehand; shared files in turn.

No error may reach a client while its session lasts, and no step takes longer than the plan allows.
A client that was killed, or has lost its session, begins a new tree. The old one must be as it was
at one of its moments (`moments`).
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from dfs.client import Client
from dfs.errors import Failure
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import pace, sessions_expire
from tests.simulation.workloads.moments import Moments, found_below
from tests.simulation.workloads.worker import SharedFile, Slowest, Worker, Wrong

SHARED_FILES = 3
PER_SECOND = 2.5


class Trees:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._shared = [SharedFile(b"shared-%d" % n) for n in range(SHARED_FILES)]
        self._trees: list[tuple[Worker, Moments, int]] = []  # with its session
        self._whole: dict[str, None] = {}  # of workers that lived to the end
        self._slowest = Slowest()

    async def prepare(self, client: Client) -> None:
        """Nothing."""

    async def work(self, name: str, life: int, client: Client) -> None:
        trees = 0
        while not trees or self._stage.now_s() < self._stage.until_s:
            trees += 1
            await self._tend(f"{name}.{life}.{trees}", client)

    async def _tend(self, directory: str, client: Client) -> None:
        """Work in a new tree to the end, or until the session is lost."""
        stage, session = self._stage, client.session
        chance = stage.chance(f"trees/{directory}")
        worker = Worker(
            directory, client, stage.world.clock, str(stage.plan.seed), self._shared, stage.commits
        )
        moments = Moments(worker.tree)
        with self._right():
            try:
                with suppress(Failure):  # whoever commits first hears that the last session is lost
                    await client.commit()
                await worker.begin()
                self._trees.append((worker, moments, session))
                moments.note(stage.commits.mark(client))
                while stage.now_s() < stage.until_s and client.session == session:
                    await worker.step()
                    mark = stage.commits.mark(client)
                    if mark.session == session:
                        moments.note(mark)
                    await pace(stage, chance, PER_SECOND)
                await worker.close_all()
            except Wrong, Failure:
                if client.session == session or not sessions_expire(stage):
                    raise
        self._slowest.note(worker.slowest.seconds, worker.slowest.step)
        stage.reach["checked.tree_steps"] += worker.steps
        if client.session == session:
            self._whole[directory] = None
        else:
            stage.reach["trees.lost_with_session"] += 1

    async def check(self, observer: Client) -> None:
        slowest, bound_s = self._slowest, self._stage.plan.stall_max_s
        if slowest.seconds > bound_s:
            text = f"{slowest.step} took {slowest.seconds:.2f} s, not {bound_s:g}"
            self._stage.broken("stalls are bounded", text)
        for worker, moments, session in self._trees:
            if worker.name in self._whole and not self._stage.commits.is_lost(session):
                with self._right():
                    await worker.compare_all(observer)
                self._stage.reach["checked.trees"] += 1
            else:
                await self._must_be_a_moment(observer, worker, moments)

    async def _must_be_a_moment(self, observer: Client, worker: Worker, moments: Moments) -> None:
        possible = moments.possible(self._stage.commits)
        found = await found_below(observer, worker.root)
        if found not in possible:
            text = f"{worker.name}: {found} is left of {possible}"
            self._stage.broken("what is lost is lost from the end", text)
        self._stage.reach["checked.moments"] += 1

    @contextmanager
    def _right(self) -> Iterator[None]:
        try:
            yield
        except Wrong as wrong:
            self._stage.broken("trees are as their clients know them", str(wrong))
