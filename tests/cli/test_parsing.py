"""No command drops the value of an option that is given twice."""

from collections.abc import Iterator

import click
import pytest

from dfs.cli import main
from dfs.cli.parsing import refuse_repeated_options


def single_options(command: click.Command, words: list[str]) -> Iterator[tuple[list[str], str]]:
    for option in command.params:
        if isinstance(option, click.Option) and not (option.is_flag or option.multiple):
            yield words, option.opts[0]
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from single_options(command.get_command(context, name), [*words, name])


def test_every_option_with_one_value_refuses_a_second() -> None:
    options = list(single_options(main.cli, []))
    assert len(options) > 300
    for words, name in options:
        with pytest.raises(click.UsageError, match="takes one value"):
            refuse_repeated_options(main.cli, "dfs", [*words, name, "1", name, "2"])


@pytest.mark.parametrize(
    "line",
    ["audit --user ann --user=bob", "search text --in /a --in /b", "mkdir -m700 x --mode 755"],
)
def test_the_refusal_is_a_usage_error_however_the_option_is_spelled(line, capsys) -> None:
    assert main.run(line.split()) == 2
    assert "takes one value, and is given several" in capsys.readouterr().err


@pytest.mark.parametrize(
    "line",
    [
        "audit --action read --action write",
        "rm -r -R x",
        "find --name a --name a",
        "rm -- --timeout 1 --timeout 2",
        "--config client.toml meta load x --config master.toml",
    ],
)
def test_repetitions_that_lose_nothing_pass(line) -> None:
    refuse_repeated_options(main.cli, "dfs", line.split())
