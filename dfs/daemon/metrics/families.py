"""Converts plain numbers to the metric families of prometheus_client.

Names follow its conventions: base units, `_total` for counters (which the library appends).
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)

from dfs.daemon.metrics.instruments import BOUNDS_S, Timings

_BOUNDS = (*map(str, BOUNDS_S), "+Inf")

Number = int | float
# One value, or a value for each combination of label values (without a tuple for a single label).
# None: unknown, so there is no sample.
Values = (
    Number
    | Mapping[str, Number]
    | Mapping[tuple[str, str], Number]
    | Mapping[tuple[str, ...], Number]
    | None
)
Histograms = Timings | Mapping[str, Timings]


class Collector(Protocol):
    """Returns the present metrics of one subject."""

    def collect(self) -> Iterable[Metric]: ...


def gauge(name: str, about: str, values: Values, labels: tuple[str, ...] = ()) -> Metric:
    """Return a metric that may rise and fall."""
    family = GaugeMetricFamily(name, about, labels=labels)
    for key, value in _items(values):
        family.add_metric(key, value)
    return family


def counter(name: str, about: str, values: Values, labels: tuple[str, ...] = ()) -> Metric:
    """Return a metric that only rises while the process lives."""
    family = CounterMetricFamily(name, about, labels=labels)
    for key, value in _items(values):
        family.add_metric(key, value)
    return family


def histogram(name: str, about: str, timings: Histograms, label: str = "") -> Metric:
    """Return one histogram, or one for each value of the label."""
    family = HistogramMetricFamily(name, about, labels=(label,) if label else ())
    found = {"": timings} if isinstance(timings, Timings) else timings
    for value, each in sorted(found.items()):
        family.add_metric((value,) if label else (), list(_cumulative(each)), each.sum_s)
    return family


def _items(values: Values) -> Iterator[tuple[tuple[str, ...], Number]]:
    if isinstance(values, int | float):
        yield (), values
    elif values is not None:
        for key, value in values.items():
            yield (key,) if isinstance(key, str) else key, value


def _cumulative(timings: Timings) -> Iterator[tuple[str, float]]:
    count = 0
    for bound, more in zip(_BOUNDS, timings.buckets, strict=True):
        count += more
        yield bound, count
