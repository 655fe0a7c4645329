"""The seeds that are known to find mutants, in `mutant_seeds.json`, unless the first seed does.

A change of timing can outdate such a seed. The test then searches as if it had none, so an outdated
record costs only time. `--record-seeds` stores what the search has found.
"""

import fcntl
import json
import warnings
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

RECORDS = Path(__file__).with_suffix(".json")
Seed = int | str  # a text names a seed together with further options


def find_mutant(
    request: pytest.FixtureRequest,
    run: Callable[[Seed], str],
    seeds: Iterable[Seed],
    found_by: str | tuple[str, ...],
) -> None:
    """Fail unless, for some seed, `run` returns a violation that begins with `found_by`."""
    case = request.node.name
    with RECORDS.open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        recorded = json.load(file).get(case)
    violations = []
    for seed in sorted(seeds, key=lambda seed: seed != recorded):
        violations.append(run(seed))
        if violations[-1].startswith(found_by):
            break
    else:
        pytest.fail(f"not found by any of {found_by}: {violations}")
    if len(violations) == 1:
        return
    if request.config.option.record_seeds:
        _record(case, seed)
    else:
        warnings.warn(f'use --record-seeds to store "{case}": {seed}', stacklevel=2)


def _record(case: str, seed: Seed) -> None:
    with RECORDS.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # other workers record too
        records = json.load(file) | {case: seed}
        file.seek(0)
        print(json.dumps(records, indent=2, sort_keys=True), file=file)
        file.truncate()
