"""`dfs bench`: measures how fast a directory is, and compares it with another one."""

from __future__ import annotations

import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import Seconds

if TYPE_CHECKING:
    from dfs.cli.measurements import Measurement

_DIRECTORY = click.Path(exists=True, file_okay=False, writable=True)


@dataclass(frozen=True)
class Figure:
    """How fast one thing was, in each directory."""

    measurement: Measurement
    rates: list[float]

    def __str__(self) -> str:
        rates = "".join(f"{_shown(rate):>10} {self.measurement.unit:4}" for rate in self.rates)
        ratio = f"{self.rates[0] / self.rates[1]:10.2g}" if len(self.rates) > 1 else ""
        return f"{self.measurement.name:32}{rates}{ratio}".rstrip()


@click.command("bench")
@click.argument("directory", metavar="DIR", type=_DIRECTORY)
@click.option("--against", metavar="DIR", type=_DIRECTORY, help="Measure this one as well.")
@click.option(
    "--seconds",
    type=Seconds(min=0.1, max=86_400),
    default=40.0,
    help="How long to measure, about; 40.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
def command(directory: str, against: str | None, seconds: float, as_json: bool) -> int:
    """Measure how fast a directory is, as programs see it.

    DIR may be on any file system, such as a mount of dfs. Large and small files are written there,
    read, and removed again. The rates also depend on what else uses the machine and the cluster.

    \b
    dfs bench ~/dfs
    dfs bench ~/dfs --against /var/tmp     also shows how many times as fast ~/dfs is
    """
    directories = [directory] if against is None else [directory, against]
    _check_space(directories)
    if against and not as_json:
        output.line(f"{directory}, {against}, and how many times as fast {directory} is:")
    figures = []
    with _ended_by_signals(), ExitStack() as stack:
        places = [stack.enter_context(_workplace(name)) for name in directories]
        for figure in _measure(places, seconds):
            figures.append(figure)
            if not as_json:
                output.line(str(figure))
    if as_json:
        output.emit_json(_as_dict(directories, figures))
    return Exit.OK


def _measure(places: Sequence[Path], seconds: float) -> Iterator[Figure]:
    from dfs.cli.measurements import MEASUREMENTS

    each_s = seconds / len(MEASUREMENTS) / len(places)
    for measurement in MEASUREMENTS:
        with _shown_while(measurement.name):
            rates = [measurement.rate(place, each_s) for place in places]
        yield Figure(measurement, rates)


def _check_space(directories: Sequence[str]) -> None:
    """Refuse a file system that would be full before the end. Both directories may be on one."""
    from dfs.cli.measurements import SPACE_BYTES

    devices = [os.stat(directory).st_dev for directory in directories]
    for directory, device in zip(directories, devices, strict=True):
        space = os.statvfs(directory)
        free, needed = space.f_bavail * space.f_frsize, SPACE_BYTES * devices.count(device)
        if free < needed:
            sizes = f"{output.human_bytes(free)} free, and {output.human_bytes(needed)} are needed"
            raise click.ClickException(f"{directory} has {sizes}")


@contextmanager
def _ended_by_signals() -> Iterator[None]:
    """Let SIGTERM and a closed terminal do what Ctrl-C does, so that nothing is left behind."""
    numbers = (signal.SIGTERM, signal.SIGHUP)
    before = [signal.signal(number, signal.default_int_handler) for number in numbers]
    try:
        yield
    finally:
        for number, handler in zip(numbers, before, strict=True):
            signal.signal(number, handler)


@contextmanager
def _workplace(directory: str) -> Iterator[Path]:
    """Make a directory in this one, and remove it with all that is in it."""
    path = tempfile.mkdtemp(prefix="dfs-bench-", dir=directory)
    try:
        yield Path(path)
    finally:
        try:
            shutil.rmtree(path)
        finally:
            if os.path.lexists(path):
                output.remark(f"{path} could not be removed; nothing needs it any more")


def _shown_while(what: str) -> AbstractContextManager[object]:
    """Show on a terminal what is being measured."""
    if not sys.stderr.isatty():
        return nullcontext()
    from rich.console import Console

    return Console(stderr=True).status(what)


def _shown(rate: float) -> str:
    """Format a rate with three digits that matter."""
    return f"{rate:,.0f}" if rate >= 100 else f"{rate:.3g}"


def _as_dict(directories: Sequence[str], figures: Sequence[Figure]) -> dict[str, object]:
    measured = [
        {"name": one.measurement.name, "unit": one.measurement.unit, "rates": one.rates}
        for one in figures
    ]
    return {"directories": list(directories), "measurements": measured}
