"""Measures how long the kernel's requests take, and counts errors.

`FuseMeter.watch` wraps the handlers of an `Operations`, which need not know of it. A handler ends
with an answer, a `FUSEError` (`fuse.errors.handler`), or cancellation.
"""

import errno
from collections.abc import Awaitable, Callable, Iterator
from inspect import iscoroutinefunction
from typing import Any

import pyfuse3
from prometheus_client.core import Metric

from dfs.client.lanes.meter import LaneMeter
from dfs.daemon.metrics.families import counter, gauge, histogram
from dfs.daemon.metrics.instruments import CountsByName, Timings, TimingsByName
from dfs.runtime import Env

Handler = Callable[..., Awaitable[Any]]


class FuseMeter:
    """The metrics of one mount. `cached_names`: how many names its kernel may have cached."""

    def __init__(self, env: Env, cached_names: Callable[[], int] = lambda: 0) -> None:
        self._clock, self._cached_names = env.clock, cached_names
        self._timings = TimingsByName()
        self._errors = CountsByName()
        self.lanes = LaneMeter(self._timings["read"])

    def watch(self, operations: pyfuse3.Operations) -> None:
        """Count all operations whose handler was made by `fuse.errors.handler`."""
        for name in dir(type(operations)):
            method = getattr(type(operations), name)
            if hasattr(method, "__wrapped__") and iscoroutinefunction(method):
                handler = getattr(operations, name)
                setattr(operations, name, self._around(handler, self._timings[name]))

    def count_run(self, writes: int, questions: int) -> None:
        """Count the requests that `fuse.runs` has answered, as taking no time."""
        self._timings["write"].buckets[0] += writes
        self._timings["getxattr"].buckets[0] += questions
        self._errors["ENODATA"] += questions

    def _around(self, handler: Handler, timings: Timings) -> Handler:
        now, errors = self._clock.monotonic, self._errors

        async def counted(*args: object) -> object:
            began = now()
            try:
                return await handler(*args)
            except pyfuse3.FUSEError as error:
                errors[errno.errorcode.get(error.errno, str(error.errno))] += 1
                raise
            finally:
                timings.observe(now() - began)

        return counted

    def collect(self) -> Iterator[Metric]:
        self.lanes.update()
        yield histogram(
            "dfs_fuse_operation_duration_seconds",
            "Operations that the kernel asked for.",
            self._timings,
            "operation",
        )
        yield counter(
            "dfs_fuse_errors",
            "Operations answered with an error, most of them what programs expect (ENOENT).",
            self._errors,
            ("errno",),
        )
        about = "Names, absent ones too, that the kernel may answer for by itself."
        yield gauge("dfs_fuse_kernel_names", about, self._cached_names())
        yield from _lane_metrics(self.lanes)


def _lane_metrics(meter: LaneMeter) -> Iterator[Metric]:
    yield gauge("dfs_fuse_lanes", "Open lanes to chunkservers.", meter.lanes)
    yield counter("dfs_fuse_lane_reads", "Reads that lanes have answered.", meter.reads)
    yield counter("dfs_fuse_lane_read_bytes", "The data of those reads.", meter.read_bytes)
    about = "Reads that went on a lane without any Python code."
    yield counter("dfs_fuse_lane_run_reads", about, meter.run_reads)
    about = "Reads that lanes have left to the ordinary path."
    yield counter("dfs_fuse_lane_returned_reads", about, meter.returned_reads, ("cause",))
