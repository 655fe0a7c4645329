"""`dfs csi run`."""

import os
import re
import sys
from functools import partial
from pathlib import Path

import click

from dfs.errors import Failure
from fuse.unmounting import fail

ROLES, EXIT_CONFIG = ("controller", "node", "mounts"), 2


@click.group()
def csi() -> None:
    """Give volumes to the pods of Kubernetes."""


@csi.command()
@click.option("--config", "config_path", envvar="DFS_CONFIG", metavar="FILE", help="client.toml.")
@click.option("--role", "roles", type=click.Choice(ROLES), multiple=True, help="Default: all.")
@click.option("--endpoint", envvar="CSI_ENDPOINT", metavar="PATH", help="The socket to serve.")
@click.option("--name", default="csi.dfs", show_default=True, help="Of the driver.")
@click.option("--node-id", metavar="NAME", help="Default: this machine's name.")
@click.option("--root", default="/volumes", show_default=True, help="Where volumes are made.")
@click.option(
    "--state",
    type=click.Path(path_type=Path),
    default="/var/lib/dfs-csi",
    show_default=True,
    help="The directory that the processes of a node share.",
)
@click.option(
    "--ready-file", type=click.Path(path_type=Path), help="Made once it holds all mounts open."
)
def run(
    config_path: str | None,
    roles: tuple[str, ...],
    endpoint: str | None,
    name: str,
    node_id: str | None,
    root: str,
    state: Path,
    ready_file: Path | None,
) -> None:
    """Run the CSI driver in the foreground until SIGTERM.

    `controller` makes volumes and snapshots, `node` mounts them, and `mounts` runs the mounts'
    processes. Run the last two as separate processes: pods then keep their files while either one
    is replaced.
    """
    from dfs import config
    from dfs.daemon.process import log_as, run_process
    from dfs.library.location import default_config

    try:
        from fuse.csi import driver
    except ModuleNotFoundError as error:
        fail(f"{error}: install dfs with the extra `csi`", EXIT_CONFIG)
    roles, socket = roles or ROLES, (endpoint or "").removeprefix("unix://")
    if roles != ("mounts",) and not socket.startswith("/"):
        fail("--endpoint has to be the absolute path of a socket", EXIT_CONFIG)
    if not re.fullmatch(r"(/[A-Za-z0-9][\w.-]*)+", root, re.ASCII) or len(root) > 64:
        fail(f"--root {root}: give a short and plain path such as /volumes", EXIT_CONFIG)
    path = os.path.abspath(config_path or default_config())
    try:
        settings = config.load(config.Client, path)
    except Failure as failure:
        fail(failure.message, EXIT_CONFIG)
    log_as("csi", settings)
    about = socket, name, node_id or os.uname().nodename, root, state.absolute(), ready_file
    sys.exit(run_process(partial(driver.run, settings, driver.Wanted(path, roles, *about))))
