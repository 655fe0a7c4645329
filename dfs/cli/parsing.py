"""The rules of command lines that click lacks. They hold for all commands.

click keeps only the last value of an option that is given twice, so `--path A --path B` would leave
out A without a word. Here such a line is refused, unless the option takes several values.
"""

import copy
from collections.abc import Sequence
from typing import Any

import click

_NEW_NAMES = {
    ("dfs meta", "snapshots"): "dumps",
    ("dfs meta dump", "--snapshot"): "--name",
    ("dfs master", "snapshot"): "compact",
}


class GroupWithDefault(click.Group):
    """A group that runs a certain subcommand if the words name none."""

    def completed(self, words: list[str]) -> list[str]:
        """Return the words, with the default subcommand before them if it is meant."""
        raise NotImplementedError

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, self.completed(args))


def refuse_repeated_options(program: click.Command, name: str, words: Sequence[str]) -> None:
    """Raises click.UsageError if an option would lose a value, or a word has been renamed."""
    context, rest = click.Context(program, info_name=name), list(words)
    while True:
        command = context.command
        if isinstance(command, GroupWithDefault):
            rest = command.completed(rest)
        try:
            values, rest = _all_values(context, rest)
        except click.UsageError as error:
            _refuse_old_name(context, getattr(error, "option_name", ""))
            return
        for option in filter(_takes_one_value, command.params):
            given = values.get(option.name or "", ())
            if any(one != given[0] for one in given):
                names = " / ".join([max(option.opts, key=len), *option.secondary_opts])
                raise click.UsageError(f"{names} takes one value, and is given several.", context)
        if not (isinstance(command, click.Group) and rest):
            return
        if (below := command.get_command(context, rest[0])) is None:
            _refuse_old_name(context, rest[0])
            return
        context = click.Context(below, context, rest.pop(0), **below.context_settings)


def _refuse_old_name(context: click.Context, word: str) -> None:
    if new := _NEW_NAMES.get((context.command_path, word)):
        raise click.UsageError(f"`{word}` is called `{new}` now.", context)


def _takes_one_value(parameter: click.Parameter) -> bool:
    return isinstance(parameter, click.Option) and not (parameter.multiple or parameter.count)


def _all_values(context: click.Context, words: list[str]) -> tuple[dict[str, Any], list[str]]:
    """Parse as if each option took several values. Also returns the words that are left."""
    parameters = [copy.copy(one) for one in context.command.params]
    for option in filter(_takes_one_value, parameters):
        option.multiple = True
    values, rest, _ = click.Command(None, params=parameters).make_parser(context).parse_args(words)
    return values, rest
