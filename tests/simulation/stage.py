"""The objects that all parts of a run share: cluster, plan, history, coverage and violations."""

import random
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NoReturn

from dfs.runtime.broadcast import Broadcast
from tests.simulation.cluster import SimCluster
from tests.simulation.commits import Commits
from tests.simulation.history import History, Op
from tests.simulation.job_steps import JobSteps
from tests.simulation.plan import Plan
from tests.simulation.violations import Violation
from tests.simulation.world import World
from tests.support.sim_bucket import SimBucket


@dataclass
class Stage:
    """A run in progress. `reach` counts what it has covered, under names like `fault.pause`."""

    plan: Plan
    world: World
    cluster: SimCluster
    history: History
    commits: Commits
    reach: Counter[str] = field(default_factory=Counter)
    lost: set[str] = field(default_factory=set)  # nodes whose disks are gone for good
    began_s: float = 0.0  # of the workload, on the world's clock
    # Told when a step in the taking of a snapshot begins: "pause", "sync", "show".
    taking: defaultdict[str, Broadcast] = field(default_factory=lambda: defaultdict(Broadcast))
    jobs: JobSteps = field(default_factory=JobSteps)
    outside: SimBucket = field(default_factory=SimBucket)  # it serves if the plan has a bucket

    def chance(self, name: str) -> random.Random:
        """Return a random source that only the caller uses."""
        return random.Random(f"{self.plan.seed}/{name}")

    def now_s(self) -> float:
        return self.world.clock.monotonic()

    @property
    def until_s(self) -> float:
        """When the clients stop."""
        return self.began_s + self.plan.seconds

    def broken(self, rule: str, text: str, ops: Sequence[Op] = ()) -> NoReturn:
        """Report a violation. It ends the run, even if the caller's callers catch exceptions."""
        violation = Violation(rule, f"{text} (at {self.now_s():.3f} s)", ops)
        self.world.fail(violation)
        raise violation
