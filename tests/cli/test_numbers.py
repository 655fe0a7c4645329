"""Numbers that are too large for messages and files are refused before anything is sent."""

from collections.abc import Iterator

import click
import pytest

from dfs.cli import main
from dfs.cli.exits import Exit
from dfs.cli.numbers import END, Seconds
from tests.cli.conftest import Dfs

HUGE = "9" * 26


def parameters(command: click.Command, name: str = "dfs") -> Iterator[tuple[str, click.Parameter]]:
    """All that the command and those below it take."""
    context = click.Context(command)
    for parameter in command.params:
        yield f"{name} {parameter.name}", parameter
    if isinstance(command, click.Group):
        for below in command.list_commands(context):
            found = command.get_command(context, below)
            assert found is not None
            yield from parameters(found, f"{name} {below}")


def test_every_number_of_the_command_line_has_a_limit() -> None:
    numbers = 0
    for name, parameter in parameters(main.cli):
        kind = parameter.type
        if isinstance(kind, click.IntRange):
            numbers += 1
            assert kind.max is not None, name
            assert kind.max < END, name
        elif isinstance(kind, click.FloatRange):
            assert isinstance(kind, Seconds), name
        else:
            assert kind not in (click.INT, click.FLOAT), name
    assert numbers > 10


@pytest.mark.parametrize(
    "words",
    [
        ("quota", "set", ":", "--files", HUGE),
        ("quota", "set", ":", "--bytes", HUGE),
        ("quota", "set", ":", "--bytes", "9" * 5000),
        ("master", "remove", HUGE),
        ("master", "transfer", HUGE),
        ("node", "maintenance", "1", "--for", f"{HUGE}d"),
        ("session", "drop", HUGE),
        ("ls", "--timeout", "nan", ":"),
    ],
)
def test_who_says_too_much_hears_so_in_a_line(dfs: Dfs, words: tuple[str, ...]) -> None:
    assert dfs(*words) == Exit.USAGE
    assert dfs.err.startswith("dfs: Invalid value for ")
    assert dfs.err.count("\n") == 1
    assert "Exceeds the limit" not in dfs.err  # of Python's own
