"""The cache of a table answers as the database would, and leaves the same rows in it."""

import sqlite3
from random import Random

import pytest

from dfs.remote.drive import tables
from dfs.remote.drive.nodes import Local
from dfs.remote.drive.state import SCHEMA


@pytest.mark.parametrize("seed", range(10))
def test_it_is_a_dictionary_for_each_side(seed, monkeypatch) -> None:
    def opened(side):
        return tables.Table(database, "nodes", ("folder", "node"), Local, side=side)

    random, database = Random(seed), sqlite3.connect(":memory:")
    monkeypatch.setattr(tables, "CACHED_MAX", random.choice((5, 30, 1000)))
    monkeypatch.setattr(tables, "_WHOLE_UP_TO", {2: 5, 4: 8})
    database.executescript(SCHEMA)
    sides = [(side, opened(side), {}) for side in (0, 1)]
    for number in range(3000):
        side, table, model = random.choice(sides)
        place = folder, _ = random.randrange(3), b"%d" % random.randrange(12)
        inside = {name: node for (key, name), node in model.items() if key == folder and node}
        if (what := random.random()) < 0.4:
            model[place] = random.choice((None, Local(0, number), Local(0, 0)))
            table.put(place, model[place])
        elif what < 0.95:
            assert table.get(place) == model.get(place)
        elif what < 0.99:
            assert table.names(folder, -1) == sorted(inside)
            assert opened(side).in_folder(folder) == inside
        elif what < 0.998:
            table.remove_folder(folder)
            model.update({(folder, name): None for name in inside})
        else:
            table.remove_all()
            model.clear()
