"""The arguments and options that `put`, `get` and `cp` share."""

import dataclasses
import functools
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass

import click

from dfs import config
from dfs.cli.output import noting_shortfalls
from dfs.cli.target import Target


@dataclass(frozen=True)
class CopyOptions:
    """The user's options for copying."""

    recursive: bool = False
    preserve: bool = False  # keep what `dfs.rules.namespace.copies.PRESERVED` says
    sync: bool = False  # make each file durable before it gets its name
    quiet: bool = False  # show no progress bar
    clone: bool = True  # within the cluster: share data until one file changes
    block_bytes: int = 1 << 20
    parallel_files: int = 8

    def bounded(self, settings: config.Client) -> CopyOptions:
        """Return the options with the limits of the configuration."""
        limits = settings.limits
        return dataclasses.replace(
            self, block_bytes=limits.packet_bytes, parallel_files=limits.parallel_files
        )


def copy_options(
    command: Callable[[Target, tuple[str, ...], str, CopyOptions], int],
) -> Callable[..., int]:
    """Decorator: passes the sources, the destination and the options to the function."""

    @click.argument("sources", nargs=-1, required=True)
    @click.argument("destination")
    @click.option("-r", "-R", "--recursive", is_flag=True, help="Directories and all below them.")
    @click.option(
        "-p",
        "--preserve",
        is_flag=True,
        help="Keep owner, permissions, ACLs, attributes, times and hard links.",
    )
    @click.option(
        "--best-effort", is_flag=True, help="Exit with 0 even if a copy lacks some of these."
    )
    @click.option("--sync", is_flag=True, help="Each file durable before it gets its name.")
    @click.option("-q", "--quiet", is_flag=True, help="No progress bar.")
    @functools.wraps(command)
    def with_options(
        target: Target,
        sources: tuple[str, ...],
        destination: str,
        best_effort: bool,
        **options: bool,
    ) -> int:
        with noting_shortfalls() if best_effort else nullcontext():
            return command(target, sources, destination, CopyOptions(**options))

    return with_options
