"""The fixture that starts a cluster on modelled hardware."""

import signal
from contextlib import ExitStack

import pytest

from tests.hardware.cluster import Cluster
from tests.hardware.machines import lacking


@pytest.fixture
def start_cluster(tmp_path):
    """Call it once, with the `settings` of `Cluster.up` and the keywords of `Machines`."""
    if reason := lacking():
        pytest.skip(reason)
    with ExitStack() as cleanup:
        # A run that is terminated must not leave processes and mounts behind.
        before = signal.signal(signal.SIGTERM, signal.default_int_handler)
        cleanup.callback(signal.signal, signal.SIGTERM, before)

        def start(settings=None, **shape) -> Cluster:
            cluster = Cluster(tmp_path, cleanup, **shape)
            cluster.up(settings)
            return cluster

        yield start
