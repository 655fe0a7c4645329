"""Lets `dfs versions` and `dfs trash` take local paths of `dfs drive`, with its login.

That applies only where no cluster or gateway is named, so no script's path changes its meaning.
"""

from typing import Any

import click

from dfs.cli.target import Target
from dfs.errors import Code, ignoring
from dfs.library import location
from dfs.remote.crypt import marks


def are_meant(target: Target, *paths: str) -> bool:
    if target.config_path or location.gateway_url() or any(map(marks.is_meant, paths)):
        return False
    with ignoring(Code.CONFIG):
        location.locate(None)
        return False
    from dfs.cli.drive import folders

    with ignoring(Code.CONFIG):
        return all(folders.containing(path) for path in paths)
    return False


def run(verb: str, **parameters: Any) -> int:
    """Run a command of `dfs drive`, and return its exit code."""
    from dfs.cli.drive import command

    return int(click.get_current_context().invoke(command.commands[verb], **parameters) or 0)
