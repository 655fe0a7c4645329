"""The operators' pages keep in step: their commands exist, their codes are all that there are."""

import re

import click
import pytest

from dfs.cli import main
from dfs.gateway.s3.store import upkeep
from tests.house import ROOT

DOC = (ROOT / "docs/operate/operations.md").read_text()
MONITORING = (ROOT / "docs/operate/monitoring.md").read_text()
HEALTH = "".join(path.read_text() for path in (ROOT / "dfs/admin/health").glob("*.py"))


@pytest.mark.parametrize(
    ("group", "page"),
    [("node", DOC), ("disk", DOC), ("session", MONITORING), ("lease", MONITORING)],
    ids=["node", "disk", "session", "lease"],
)
def test_the_commands_and_options_it_names_exist(group: str, page: str) -> None:
    context = click.Context(main.cli)
    command = main.cli.get_command(context, group)
    assert isinstance(command, click.Group)
    named = re.findall(rf"dfs {group} (\w+)([^\n`#|]*)", page)
    assert {verb for verb, _ in named} == set(command.commands)
    for verb, rest in named:
        known = {o for p in command.commands[verb].params for o in p.opts}
        assert set(re.findall(r"--\w+", rest)) <= known


def test_it_explains_every_finding_and_no_other() -> None:
    made = set(re.findall(r'"([A-Z]{2,}(?:_[A-Z]+)*)"', HEALTH)) | set(upkeep.NOTES)
    rows = [line.split("|") for line in MONITORING.splitlines() if line.startswith("| `")]
    explained = {code for row in rows for code in re.findall(r"`([A-Z_]+)`", row[1])}
    assert explained == made
