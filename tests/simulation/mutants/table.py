"""The catalogue as a table for people: `python -m tests.simulation.mutants.table` prints it.

The manual's build puts it into `docs/internals/mutants.md`.
"""

import sys
from collections.abc import Iterator

from tests.simulation.mutants import CATALOGUE, Mutant
from tests.simulation.mutants.kinds import DIRECTED

HEAD = "| mutant | what is broken | found by | profile (faults) | usual number of seeds |"
DIRECTED_HEAD = """Only a directed test finds these:

| mutant | what is broken | found by |"""


def table() -> str:
    """All mutants, by area, as Markdown; then those that only a directed test finds."""
    directed = (f"| `{one.name}` | {one.breaks} | `{one.test}` |" for one in DIRECTED.values())
    lines = [HEAD, "|---|---|---|---|---|", *_rows(), "", DIRECTED_HEAD, "|---|---|---|", *directed]
    return "\n".join(lines) + "\n"


def _rows() -> Iterator[str]:
    for mutant in sorted(CATALOGUE.values(), key=_area):
        where = mutant.profile + (f" ({', '.join(mutant.faults)})" if mutant.faults else "")
        rules = ", ".join(rule + "*" * rule.endswith(".") for rule in mutant.found_by)
        cells = (f"`{mutant.name}`", mutant.breaks, rules, where, str(mutant.seeds))
        yield f"| {' | '.join(cells)} |"


def _area(mutant: Mutant) -> str:
    return mutant.plant.__module__


if __name__ == "__main__":
    sys.stdout.write(table())
