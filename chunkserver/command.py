"""`dfs chunkserver`: run one chunkserver. A wrong configuration gives one line and exit code 2."""

import sys

import click

from dfs.config import Chunkserver


def preload() -> None:
    """Import the modules that `run` needs."""
    from chunkserver import server  # noqa: F401
    from dfs.runtime import real  # noqa: F401


@click.group()
def chunkserver() -> None:
    """Run a chunkserver."""


@chunkserver.command()
@click.option("--config", "config_path", required=True, help="This chunkserver's TOML file.")
@click.option("--verbose", is_flag=True, help="Log debug lines too.")
@click.option("--log-format", type=click.Choice(["text", "json"]), help="In place of the file's.")
def run(config_path: str, verbose: bool, log_format: str | None) -> None:
    """Run one chunkserver in the foreground until SIGTERM.

    SIGHUP reloads its configuration and reopens its log file.
    """
    from chunkserver import server
    from dfs.daemon.process import run_server

    sys.exit(
        run_server(Chunkserver, server.run, config_path, verbose=verbose, log_format=log_format)
    )
