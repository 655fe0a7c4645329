"""What a mutant is, and the registry."""

import dataclasses
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from tests.simulation.plan import Plan
from tests.simulation.taps import Taps

Plant = Callable[[Taps], None]


@dataclass(frozen=True)
class Mutant:
    """`plant` breaks the classes; sibling protections that would hide it go off with it.

    About one in `seeds` seeds of `profile` finds it, run for `seconds`, by one of the rules
    `found_by` (beginnings of their names). `faults`: kinds that strike, in place of those that the
    seed would choose, for what shows only under them; `knobs`, `masters`, `chunkservers`
    and `packing` likewise. Only the mutants of the profile `packs` run with packing, so that the
    seeds of the others do not depend on it.
    """

    name: str
    breaks: str  # what it takes away, in a line
    plant: Plant
    profile: str
    seeds: int = 3
    seconds: float = 30.0
    found_by: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    knobs: Mapping[str, Any] = field(default_factory=dict)
    masters: int = 0  # 0: as many as the seed says
    chunkservers: int = 0
    packing: Mapping[str, Any] = field(default_factory=dict)

    @property
    def most_seeds(self) -> int:
        """How many seeds to try before it counts as not found.

        Any change of the product's timing changes which seeds find it. So `seeds` tries would miss
        it in a third of all commits, while six times as many miss it in one of 400.
        """
        return 6 * self.seeds

    def is_found(self, rule: str) -> bool:
        """Whether a run that broke that rule ("": none) has found it, not something else."""
        return rule.startswith(self.found_by)

    def shaped(self, plan: Plan) -> Plan:
        """A seed's plan as it takes to find this."""
        knobs = dataclasses.replace(plan.knobs, **self.knobs)
        # Whoever asks for clients that write behind wants them to lose their sessions.
        ends = plan.sessions_end or "sync" in self.knobs
        masters = self.masters or plan.masters
        plan = dataclasses.replace(plan, knobs=knobs, masters=masters, sessions_end=ends)
        packing = plan.packing and dataclasses.replace(plan.packing, **self.packing)
        servers = self.chunkservers or plan.chunkservers
        return dataclasses.replace(plan, chunkservers=servers, packing=packing)


CATALOGUE: dict[str, Mutant] = {}


def mutant(
    profile: str,
    *found_by: str,
    seeds: int = 3,
    seconds: float = 30.0,
    faults: tuple[str, ...] = (),
    knobs: Mapping[str, Any] | None = None,
    masters: int = 0,
    chunkservers: int = 0,
    packing: Mapping[str, Any] | None = None,
) -> Callable[[Plant], Plant]:
    """Register the function under its own name; its docstring says what it breaks."""

    def register(plant: Plant) -> Plant:
        name, about = plant.__name__, (plant.__doc__ or "").splitlines()[0]
        assert name not in CATALOGUE, name
        shape = knobs or {}, masters, chunkservers, packing or {}
        CATALOGUE[name] = Mutant(
            name, about, plant, profile, seeds, seconds, found_by, faults, *shape
        )
        return plant

    return register


@dataclass(frozen=True)
class Directed:
    """A mutant that needs an order of events which seeds rarely reach. `test` brings it about."""

    name: str
    breaks: str
    plant: Plant
    test: str

    @property
    def area(self) -> str:
        """The name of its module here."""
        return self.plant.__module__.rpartition(".")[2]


DIRECTED: dict[str, Directed] = {}


def directed(test: str) -> Callable[[Plant], Plant]:
    """Like `mutant`."""

    def register(plant: Plant) -> Plant:
        name, about = plant.__name__, (plant.__doc__ or "").splitlines()[0]
        assert name not in DIRECTED, name
        DIRECTED[name] = Directed(name, about, plant, f"test_{test}")
        return plant

    return register
