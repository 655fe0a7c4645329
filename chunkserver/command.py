"""`dfs chunkserver`: run one chunkserver. A wrong configuration gives one line and exit code 2."""

from __future__ import annotations

import sys
from functools import partial

import click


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
    from dfs.config import Chunkserver, load
    from dfs.daemon.process import EXIT_CONFIG, log_as, run_process, sandbox_problems
    from dfs.daemon.reloading import Reloading
    from dfs.errors import Failure
    from dfs.runtime.real import RealEnv
    from dfs.runtime.real.sd_notify import Ready

    said = {"log_format": log_format, "log_level": "debug" if verbose else None}
    try:
        reloading = Reloading(partial(load, Chunkserver, config_path, **said))
    except Failure as error:
        print(f"dfs: {error.message}", file=sys.stderr)
        sys.exit(EXIT_CONFIG)
    config = reloading.config
    for problem in sandbox_problems("dfs-chunkserver", config.data_dirs):
        print(f"dfs: {problem}", file=sys.stderr)  # it goes on with its other disks
    node = f"chunkserver-{config.id}"
    log_as(node, config)
    env = RealEnv(node, sync_delay_s=config.debug_sync_delay_ms / 1000)
    reload = partial(reloading.again, env)
    sys.exit(
        run_process(lambda stop: server.run(env, config, stop, task_status=Ready()), reload=reload)
    )
