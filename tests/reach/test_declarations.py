"""Every command and route that takes a path has a declaration, and the manual agrees with these."""

import re

import click

from dfs.cli.operators import quota
from dfs.gateway.web.call import API, Route
from tests.house import ROOT
from tests.listed import listed
from tests.reach import commands, entries, routes
from tests.reach.declarations import SKIPS, Declaration
from tests.reach.site import BOUNDARIES, ENCRYPTED

ROWS = *commands.TABLE.rows, *routes.TABLE.rows
WITHOUT_A_TREE = "tests/lists/entries_without_a_tree.txt"
MANUAL = "docs/reference/boundaries.md"


def undeclared() -> set[str]:
    declared = {entry for row in ROWS for entry in row.entries}
    return set(entries.entries()) - declared - listed(WITHOUT_A_TREE)


def test_all_that_may_take_a_path_is_declared():
    remedy = f"declare these in tests/reach, or add them to {WITHOUT_A_TREE}"
    assert undeclared() == set(), remedy


def test_the_list_of_exceptions_has_no_outdated_entry():
    declared = {entry for row in ROWS for entry in row.entries}
    assert listed(WITHOUT_A_TREE) - (set(entries.entries()) - declared) == set()


def test_a_new_command_or_route_is_noticed(monkeypatch):
    command = click.Command("sum", params=[click.Argument(["top"])])
    monkeypatch.setitem(quota.command.commands, "sum", command)
    route = Route("GET", f"{API}/sum", print, "A sum", query={"under": str})
    monkeypatch.setattr(entries, "ROUTES", (*entries.ROUTES, route))
    assert undeclared() == {"dfs quota sum", "GET sum"}


def test_only_an_encrypted_folder_is_skipped_without_a_word():
    skipped = {kind for row in ROWS for kind, does in row.behaviours.items() if does is SKIPS}
    assert skipped == {ENCRYPTED}


def belongs_in_manual(row: Declaration) -> bool:
    """Commands with their options do, and all that treats one boundary unlike the others."""
    form = row.name.partition(": ")[2]
    is_command = row.name.startswith("dfs ") and (not form or form.startswith("-"))
    return is_command or len(set(row.behaviours.values())) > 1


def test_the_manual_has_the_declared_behaviours():
    documented = {}
    for line in re.findall(r"^\| (`(?:dfs|[A-Z]+) .*) \|$", (ROOT / MANUAL).read_text(), re.M):
        names, *behaviours = line.split(" | ")
        for entry, form in re.findall(r"`([^`]+)`(?: \(([^)]+)\))?", names):
            entry, _, options = entry.partition(" -")
            form = f"-{options}" if options else form
            documented[f"{entry}: {form}" if form else entry] = behaviours
    declared = {
        row.name: [row.behaviours[kind] for kind in BOUNDARIES]
        for row in filter(belongs_in_manual, ROWS)
    }
    assert documented == declared
